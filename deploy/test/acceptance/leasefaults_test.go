package acceptance

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestLocksWhileMembersAreKilled: mutexes and elections of clientv3 stand on
// leases. While one member after another is killed, no two clients hold the same
// one, and none is held for ever.
func TestLocksWhileMembersAreKilled(t *testing.T) {
	t.Parallel()
	onFaultTargets(t, func(t *testing.T, tg *target) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*testWithin)
		defer cancel()
		stop := make(chan struct{})
		var held atomic.Int64
		var workers sync.WaitGroup
		for w := range 3 {
			workers.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					if err := count(ctx, tg.client, &held, w == 0); err != nil {
						t.Errorf("worker %d: %v", w, err)
						return
					}
				}
			})
		}
		waitHeld := func() {
			began := time.Now()
			defer func() { t.Logf("held 5 times in %v", time.Since(began).Round(time.Millisecond)) }()
			for from := held.Load(); held.Load() < from+5 && ctx.Err() == nil && !t.Failed(); {
				time.Sleep(10 * time.Millisecond) // the pause between two looks
			}
		}
		waitHeld()
		for number := 1; number <= 3; number++ {
			killed := tg.memberPieces(number)
			for _, name := range killed {
				if err := tg.Kill(ctx, name); err != nil {
					t.Fatal(err)
				}
			}
			waitHeld()
			for _, name := range killed {
				if err := errors.Join(tg.Restart(name), tg.WaitHealthy(ctx, name)); err != nil {
					t.Fatal(err)
				}
			}
			waitHeld()
		}
		close(stop)
		workers.Wait()
		got, err := tg.client.Get(ctx, "locks/counter")
		if err != nil {
			t.Fatal(err)
		}
		if n := string(got.Kvs[0].Value); n != strconv.FormatInt(held.Load(), 10) {
			t.Errorf("the counter says %s, %d holders counted", n, held.Load())
		}
	}, harness.Split)
}

// take becomes the one holder: of the mutex, or by election, which are made of the
// same keys and keep each other out. It returns what holds while it is held, and
// how to let go.
func take(ctx context.Context, s *concurrency.Session, elected bool) (holds clientv3.Cmp, release func(context.Context) error, err error) {
	const name = "locks/mutex"
	if elected {
		e := concurrency.NewElection(s, name)
		err := e.Campaign(ctx, "")
		return clientv3.Compare(clientv3.CreateRevision(e.Key()), "=", e.Rev()), e.Resign, err
	}
	m := concurrency.NewMutex(s, name)
	err = m.Lock(ctx)
	return m.IsOwner(), m.Unlock, err
}

// count adds one to a counter by a read and a write that only the holder's lock
// protects, so that a second holder would show.
func count(ctx context.Context, cl *clientv3.Client, held *atomic.Int64, elected bool) error {
	s, err := concurrency.NewSession(cl, concurrency.WithTTL(10))
	if err != nil {
		return fmt.Errorf("session: %w", err)
	}
	defer s.Close()
	holds, release, err := take(ctx, s, elected)
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	got, err := cl.Get(ctx, "locks/counter")
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	n := 0
	if len(got.Kvs) > 0 {
		if n, err = strconv.Atoi(string(got.Kvs[0].Value)); err != nil {
			return err
		}
	}
	time.Sleep(20 * time.Millisecond) // gives a second holder time to read the same value
	resp, err := cl.Txn(ctx).If(holds).Then(clientv3.OpPut("locks/counter", strconv.Itoa(n+1))).Commit()
	if err != nil {
		return fmt.Errorf("write: %w", err)
	}
	if !resp.Succeeded {
		return errors.New("the lock was lost while it was held")
	}
	held.Add(1)
	return release(ctx)
}

// TestWithoutLessors kills every leased. Reads and writes must continue, keep-alives must wait, and no lease may expire
// until the lessors return.
func TestWithoutLessors(t *testing.T) {
	t.Parallel() // it mostly waits
	onFaultTargets(t, func(t *testing.T, tg *target) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*testWithin)
		defer cancel()
		cl, requested := tg.client, time.Now()
		lease, err := cl.Grant(ctx, 2)
		if err != nil {
			t.Fatal(err)
		}
		const key = "without-lessors"
		if _, err := cl.Put(ctx, key, "", clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
		var lessors []string
		for number := 1; number <= 3; number++ {
			lessors = append(lessors, fmt.Sprintf("leased-%d", number))
		}
		for _, name := range lessors {
			if err := tg.Kill(ctx, name); err != nil {
				t.Fatal(err)
			}
		}
		if resp, err := cl.Get(ctx, key); err != nil {
			t.Fatalf("read without a lessor: %v", err)
		} else if len(resp.Kvs) == 0 {
			if age := time.Since(requested); age < time.Duration(lease.TTL)*time.Second {
				t.Fatalf("a lease of %d s expired within %v", lease.TTL, age)
			}
			t.Skip("killing the lessors took longer than the lease's TTL")
		}
		// clientv3 repeats the keep-alive until its deadline, which is long after the lease would have expired.
		beyondTTL, cancel := context.WithTimeout(ctx, 2*time.Duration(lease.TTL)*time.Second)
		defer cancel()
		_, err = cl.KeepAliveOnce(beyondTTL, lease.ID)
		// The server can end the call at the deadline before the timer of the context has fired.
		deadline, _ := beyondTTL.Deadline()
		if err == nil || time.Now().Before(deadline) {
			t.Errorf("the keep-alive ended before its deadline: %v", err)
		}
		if resp, err := cl.Get(ctx, key); err != nil || len(resp.Kvs) == 0 {
			t.Errorf("the key is gone without a lessor: %v", err)
		}
		if _, err := cl.Put(ctx, "beside-"+key, ""); err != nil {
			t.Error(err)
		}
		for _, name := range lessors {
			if err := errors.Join(tg.Restart(name), tg.WaitHealthy(ctx, name)); err != nil {
				t.Fatal(err)
			}
		}
		for {
			resp, err := cl.Get(ctx, key)
			if err != nil {
				t.Fatalf("the lease never ends: %v", err)
			}
			if len(resp.Kvs) == 0 {
				return
			}
			time.Sleep(50 * time.Millisecond) // the pause between two looks
		}
	}, harness.Split)
}

// TestLeasesOutliveTheStoreOfTheirLessor: the store beside the primary lessor is stopped and
// closes nothing. One lease is renewed all the same, and another ends.
func TestLeasesOutliveTheStoreOfTheirLessor(t *testing.T) {
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		kept := s.grant(60)
		n, _, err := tg.Leader(s.ctx)
		if err = errors.Join(err, keepAlive(s.ctx, s.lease, kept)); err != nil {
			t.Fatal(err)
		}
		store, began := fmt.Sprint("stored-", n), time.Now()
		if err := tg.Pause(store); err != nil {
			t.Fatal(err)
		}
		defer tg.Resume(store)
		put, err := tg.client.Put(s.ctx, "left", "", clientv3.WithLease(clientv3.LeaseID(s.grant(2))))
		if err != nil {
			t.Fatal(err)
		}
		if gone := <-tg.client.Watch(s.ctx, "left", clientv3.WithRev(put.Header.Revision+1)); len(gone.Events) != 1 {
			t.Fatalf("the lease never ends: %v", gone.Err())
		}
		t.Logf("it ended after %v", time.Since(began))
		if err := keepAlive(s.ctx, s.lease, kept); err != nil {
			t.Fatal(err)
		}
	}, harness.Split)
}

// TestLeaseEndsThoughItsMemberIsKilledAgainAndAgain: no life of the member is as long as the lease,
// or as the checkpoint interval. And it is full all the while, when leases that end are what helps.
func TestLeaseEndsThoughItsMemberIsKilledAgainAndAgain(t *testing.T) {
	tier.Slow.Require(t)
	const ttl, life, livesMax = 6 * time.Second, 3 * time.Second, 12
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 1, Args: []string{"--checkpoint-interval=8s"}}, func(t *testing.T, tg *target) {
		ctx, began := patientContext(t), time.Now()
		lease, err := tg.client.Grant(ctx, int64(ttl/time.Second))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tg.client.Put(ctx, "k", "", clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
		full := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 42, Alarm: pb.AlarmType_NOSPACE}
		if _, err := pb.NewMaintenanceClient(tg.conn).Alarm(ctx, full); err != nil {
			t.Fatal(err)
		}
		for range livesMax {
			time.Sleep(life) // the fault's schedule, not a wait for anything
			got, err := tg.client.Get(ctx, "k")
			if err != nil {
				t.Fatal(err)
			}
			if got.Count == 0 {
				if lived := time.Since(began); lived < ttl {
					t.Errorf("gone after %v", lived)
				}
				return
			}
			if err := errors.Join(tg.Kill(ctx, "m1"), tg.Restart("m1"), tg.WaitReady(ctx)); err != nil {
				t.Fatal(err)
			}
		}
		t.Errorf("still there after %v", time.Since(began))
	}, harness.Compact)
}
