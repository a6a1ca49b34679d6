package acceptance

import (
	"context"
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// waitKeys waits until the scene has n keys below name: contenders that wait.
func (s *scene) waitKeys(name string, n int64) {
	s.t.Helper()
	for {
		resp, err := s.kv.Range(s.ctx, &pb.RangeRequest{Key: s.k(name), RangeEnd: s.end(), CountOnly: true})
		if err != nil {
			s.t.Fatal(err)
		}
		if resp.Count == n {
			return
		}
	}
}

func TestLock(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		locks := v3lockpb.NewLockClient(tg.conn)
		one, two := s.grant(600), s.grant(600)
		first, err := locks.Lock(s.ctx, &v3lockpb.LockRequest{Name: s.k("lock"), Lease: one})
		if err != nil {
			t.Fatal(err)
		}
		if key := s.key(first.Key); !strings.HasPrefix(key, "lock/") || first.Header.GetRevision() != s.base+1 {
			t.Errorf("locked as %q, header %v", key, first.Header)
		}
		again, err := locks.Lock(s.ctx, &v3lockpb.LockRequest{Name: s.k("lock"), Lease: one})
		if err != nil || string(again.Key) != string(first.Key) {
			t.Errorf("by the same lease again: %v, %v", again, err)
		}
		got := make(chan *v3lockpb.LockResponse, 1)
		go func() {
			second, err := locks.Lock(s.ctx, &v3lockpb.LockRequest{Name: s.k("lock"), Lease: two})
			if err != nil {
				t.Error(err)
			}
			got <- second
		}()
		s.waitKeys("lock/", 2)
		if len(got) != 0 {
			t.Error("two hold the lock")
		}
		if _, err := locks.Unlock(s.ctx, &v3lockpb.UnlockRequest{Key: first.Key}); err != nil {
			t.Fatal(err)
		}
		if second := <-got; second == nil || string(second.Key) == string(first.Key) {
			t.Errorf("the second got %v", second)
		}
		_, err = locks.Lock(s.ctx, &v3lockpb.LockRequest{Name: s.k("lock"), Lease: 77777777})
		if got := showError(err); got != "error Unknown: etcdserver: requested lease not found" {
			t.Errorf("with an unknown lease: %s", got)
		}
	})
}

func TestElection(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		elections := v3electionpb.NewElectionClient(tg.conn)
		name := s.k("election")
		_, err := elections.Leader(s.ctx, &v3electionpb.LeaderRequest{Name: name})
		if got := showError(err); got != "error Unknown: election: no leader" {
			t.Errorf("without a leader: %s", got)
		}
		_, err = elections.Resign(s.ctx, &v3electionpb.ResignRequest{})
		if got := showError(err); got != `error Unknown: "leader" field must be provided` {
			t.Errorf("resign of nobody: %s", got)
		}
		won, err := elections.Campaign(s.ctx, &v3electionpb.CampaignRequest{Name: name, Lease: s.grant(600), Value: []byte("one")})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(s.ctx)
		defer cancel()
		observed, err := elections.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		next := func(want string) {
			t.Helper()
			if r, err := observed.Recv(); err != nil || string(r.Kv.Value) != want {
				t.Errorf("observed %v, %v, want %s", r, err, want)
			}
		}
		next("one")
		if _, err := elections.Proclaim(s.ctx, &v3electionpb.ProclaimRequest{Leader: won.Leader, Value: []byte("two")}); err != nil {
			t.Fatal(err)
		}
		next("two")
		if _, err := elections.Resign(s.ctx, &v3electionpb.ResignRequest{Leader: won.Leader}); err != nil {
			t.Fatal(err)
		}
		if _, err := elections.Campaign(s.ctx, &v3electionpb.CampaignRequest{Name: name, Lease: s.grant(600), Value: []byte("three")}); err != nil {
			t.Fatal(err)
		}
		next("three")
		leader, err := elections.Leader(s.ctx, &v3electionpb.LeaderRequest{Name: name})
		if err != nil || string(leader.Kv.Value) != "three" {
			t.Errorf("the leader is %v, %v", leader, err)
		}
	})
}

// TestWhoGivesUpLeavesTheQueue, or would be the owner later without knowing.
func TestWhoGivesUpLeavesTheQueue(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		for _, campaign := range []bool{false, true} {
			s := newScene(t, tg)
			contend := func(ctx context.Context, lease int64) (err error) {
				if campaign {
					_, err = v3electionpb.NewElectionClient(tg.conn).Campaign(ctx, &v3electionpb.CampaignRequest{Name: s.k("q"), Lease: lease})
				} else {
					_, err = v3lockpb.NewLockClient(tg.conn).Lock(ctx, &v3lockpb.LockRequest{Name: s.k("q"), Lease: lease})
				}
				return err
			}
			if err := contend(s.ctx, s.grant(600)); err != nil {
				t.Fatal(err)
			}
			// It gives up once it watches: a call that ends while the key is being put leaves it, in etcd too.
			awaitWatchers(t, tg, 0)
			waiting, giveUp := context.WithCancel(s.ctx)
			go contend(waiting, s.grant(600))
			awaitWatchers(t, tg, 1)
			giveUp()
			s.waitKeys("q/", 1)
		}
	}, harness.Compact, harness.Etcd37)
}

func TestWaiterOfAGatewayThatStopsMayTryElsewhere(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Gateways: 2}, func(t *testing.T, tg *target) {
		s, ended := newScene(t, tg), make(chan error, 1)
		lock := func(lease int64) {
			_, err := v3lockpb.NewLockClient(tg.conn).Lock(s.ctx, &v3lockpb.LockRequest{Name: s.k("q"), Lease: lease})
			ended <- err
		}
		lock(s.grant(600))
		go lock(s.grant(600))
		awaitWatchers(t, tg, 1)
		if err := errors.Join(<-ended, tg.Terminate(s.ctx, "gatewayd-1")); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; status.Code(err) != codes.Unavailable {
			t.Errorf("the waiter is told %v", err)
		}
		if left, err := tg.client.Get(s.ctx, s.prefix, clientv3.WithPrefix()); err != nil || left.Count != 1 {
			t.Errorf("the queue is %v, %v", left, err)
		}
	}, harness.Split)
}
