package acceptance

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// fillKeys puts n keys of the scene, with names and values of about the given sizes. The values do not compress.
func (s *scene) fillKeys(n, nameBytes, valueBytes int, opts ...clientv3.OpOption) {
	s.t.Helper()
	value, puts := make([]byte, valueBytes), make([]clientv3.Op, n)
	for i := range puts {
		_, _ = rand.Read(value) // it never fails
		puts[i] = clientv3.OpPut(fmt.Sprintf("%s%0*d", s.prefix, nameBytes, i), string(value), opts...)
	}
	for some := range slices.Chunk(puts, min(100, 1+1<<20/(nameBytes+valueBytes))) {
		if _, err := s.tg.client.Txn(s.ctx).Then(some...).Commit(); err != nil {
			s.t.Fatal(err)
		}
	}
}

// wantKeys checks that the ranges of a transaction have so many keys together.
func (s *scene) wantKeys(what string, want int, ops ...clientv3.Op) {
	s.t.Helper()
	resp, err := s.tg.client.Txn(s.ctx).Then(ops...).Commit()
	if err != nil {
		s.t.Fatalf("%s: %v", what, err)
	}
	got := 0
	for _, r := range resp.Responses {
		got += len(r.GetResponseRange().GetKvs())
	}
	if got != want {
		s.t.Errorf("%s: %d keys of %d", what, got, want)
	}
}

// TestAnswersBeyondABatchOfReads are whole.
func TestAnswersBeyondABatchOfReads(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		const keys = 1500
		s := newScene(t, tg)
		lease, all := clientv3.LeaseID(s.grant(600)), clientv3.OpGet(s.prefix, clientv3.WithPrefix())
		defer tg.client.Revoke(s.ctx, lease)
		s.fillKeys(keys, 250, 500, clientv3.WithLease(lease))
		s.wantKeys("read-only", 2*keys, all, all)
		s.wantKeys("with a write", keys, all, clientv3.OpDelete(s.prefix))
		if got, err := tg.client.TimeToLive(s.ctx, lease, clientv3.WithAttachedKeys()); err != nil || len(got.Keys) != keys {
			t.Errorf("the lease's keys are not all told: %v", err)
		}
	})
}

// TestAnswersAndEventsBeyondAMessage between daemons: they come, or are refused, and hold up nothing.
func TestAnswersAndEventsBeyondAMessage(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	// On a busy machine a response of 130 MiB takes longer than the default request timeout.
	opts := harness.Options{Members: 1, Env: []string{"QUARTET_GATEWAYD_REQUEST_TIMEOUT=5m"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		const keys = 130
		s := newScene(t, tg)
		s.ctx = patientContext(t)
		s.fillKeys(keys, 3, 1<<20)
		all, put := clientv3.OpGet(s.prefix, clientv3.WithPrefix()), clientv3.OpPut("other", "")
		tooLarge := func(_ any, err error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), "answer is too large") {
				t.Fatalf("got %v", err)
			}
		}
		s.wantKeys("read-only", keys, all)
		s.wantKeys("with a write", 40, put, clientv3.OpGet(s.prefix, clientv3.WithPrefix(), clientv3.WithLimit(40)))
		tooLarge(tg.client.Txn(s.ctx).Then(put, all).Commit())

		next := s.revision() + 1
		events := tg.client.Watch(s.ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(next))
		tooLarge(tg.client.Delete(s.ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV()))
		got := <-events
		if len(got.Events) != keys {
			t.Fatalf("%d events: %v", len(got.Events), got.Err())
		}
		for i, e := range got.Events {
			if s.key(e.Kv.Key) != fmt.Sprintf("%03d", i) || len(e.PrevKv.GetValue()) != 1<<20 {
				t.Errorf("event %d is of %s, which had %d bytes", i, e.Kv.Key, len(e.PrevKv.GetValue()))
			}
		}
		s.wantKeys("afterwards", 0, put, all)
	}, harness.Split)
}

// TestSlowAnswersCome: a store that sorts for about a second is not left for the next, over and over.
func TestSlowAnswersCome(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.ctx = patientContext(t)
		s.fillKeys(40_000, 5, 0)
		newest := slices.Repeat([]clientv3.Op{clientv3.OpGet(s.prefix, clientv3.WithLastRev()...)}, 40)
		if got, err := tg.client.Do(s.ctx, newest[0]); err != nil || got.Get().Count != 40_000 || len(got.Get().Kvs) != 1 {
			t.Errorf("one range: %v, %v", got.Get(), err)
		}
		s.wantKeys("read-only", len(newest), newest...)
		_, err := tg.client.Txn(s.ctx).Then(append(newest, clientv3.OpPut("other", ""))...).Commit()
		if err != nil && !strings.Contains(err.Error(), "was applied") { // on a slow machine
			t.Error(err)
		}
	}, harness.Compact)
}

// TestRevokeOfManyKeysIsWatched expects all deletions in one response, both live and from the history.
func TestRevokeOfManyKeysIsWatched(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		s, keys := newScene(t, tg), 30_000
		if tier.Large.Selected() {
			s.ctx, keys = slowContext(t), 1_000_000
		}
		lease := clientv3.LeaseID(s.grant(600))
		s.fillKeys(keys, 7, 20_000_000/keys, clientv3.WithLease(lease))
		next := s.revision() + 1
		watch := func() clientv3.WatchChan {
			return tg.client.Watch(s.ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithRev(next))
		}
		running := watch()
		if _, err := tg.client.Revoke(s.ctx, lease); err != nil {
			t.Log(err) // it may take longer than a request
		}
		for _, got := range []clientv3.WatchResponse{<-running, <-watch()} {
			if len(got.Events) != keys {
				t.Fatalf("%d events: %v", len(got.Events), got.Err())
			}
			for i, e := range got.Events {
				if s.key(e.Kv.Key) != fmt.Sprintf("%07d", i) {
					t.Fatalf("event %d is of %s", i, e.Kv.Key)
				}
			}
		}
	}, harness.Split)
}

// TestLargestRequestIsWrittenAndWatched uses the highest --max-request-bytes that a gateway accepts.
func TestLargestRequestIsWrittenAndWatched(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	// On a busy machine, such a put takes longer than the default timeout.
	opts := harness.Options{Members: 1, Env: []string{"QUARTET_GATEWAYD_REQUEST_TIMEOUT=5m"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		const limit, around = 32 << 20, 15 // bytes of a put of k beside its value, as a command
		s, must := newScene(t, tg), newUsers(t, tg).must
		must(nil, errors.Join(tg.Kill(s.ctx, "gatewayd-1"), tg.RestartWith("gatewayd-1", fmt.Sprint("--max-request-bytes=", limit))))
		for range 2 {
			must(s.kv.Put(s.ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, limit-around)}, grpc.WaitForReady(true)))
		}
		if got := <-tg.client.Watch(s.ctx, "k", clientv3.WithRev(s.base+2), clientv3.WithPrevKV()); len(got.Events) != 1 {
			t.Errorf("%d events: %v", len(got.Events), got.Err())
		}
	}, harness.Split)
}

func TestUsersAndRolesHaveABound(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("large")
		var err error
		for i := 0; i < 20 && err == nil; i++ {
			_, err = tg.client.RoleGrantPermission(u.ctx, "large", fmt.Sprint(strings.Repeat("k", 1400<<10), i), "", clientv3.PermissionType(clientv3.PermRead))
		}
		if !strings.Contains(outcome(err), "16 MiB") {
			t.Errorf("got %v", err)
		}
		u.must(tg.client.RoleDelete(u.ctx, "large"))
	}, harness.Compact)
}
