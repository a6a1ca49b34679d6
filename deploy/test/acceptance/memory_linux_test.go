package acceptance

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	memoryBudgetMiB = 192
	// containerMiB is the memory limit from which a process derives memoryBudgetMiB.
	containerMiB = memoryBudgetMiB * 4 / 3
)

// withinContainer fails the test if any process exceeds containerMiB until the test ends.
func withinContainer(t *testing.T, c *harness.Cluster) {
	ctx, stop := context.WithCancel(context.Background())
	peaks := make(map[string]int64)
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			footprints, _ := c.Footprints() // it fails while a process restarts
			for name, f := range footprints {
				peaks[name] = max(peaks[name], f.AnonBytes>>20)
			}
		}
	})
	t.Cleanup(func() {
		stop()
		sampler.Wait()
		if t.Log("peak MiB:", peaks); len(peaks) == 0 {
			t.Error("the memory of no process was measured")
		}
		for name, peak := range peaks {
			if peak > containerMiB {
				t.Errorf("%s used %d MiB with a budget of %d MiB", name, peak, memoryBudgetMiB)
			}
		}
	})
}

// wantDeletes requires one response that deletes the keys of fillKeys, with their previous values.
func (s *scene) wantDeletes(what string, events clientv3.WatchChan, keys, nameBytes, valueBytes int) {
	s.t.Helper()
	got := <-events
	if len(got.Events) != keys {
		s.t.Fatalf("%s: %d of %d events: %v", what, len(got.Events), keys, got.Err())
	}
	for i, e := range got.Events {
		if e.Type != clientv3.EventTypeDelete || s.key(e.Kv.Key) != fmt.Sprintf("%0*d", nameBytes, i) || len(e.PrevKv.GetValue()) != valueBytes {
			s.t.Fatalf("%s: event %d is a %s of %.80s, which had %d bytes", what, i, e.Type, e.Kv.Key, len(e.PrevKv.GetValue()))
		}
	}
}

// TestDeletesStayWithinTheMemoryBudget deletes more data than any process may hold, under a watcher that
// asks for the previous values. Each case runs in one mode, and with the group Large in both.
func TestDeletesStayWithinTheMemoryBudget(t *testing.T) {
	tier.Release.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	requireTargets(t, harness.Compact, harness.Split)
	deleteRange := func(s *scene, _ clientv3.LeaseID) error {
		_, err := s.tg.client.Delete(s.ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
		return err
	}
	deleteInTxn := func(s *scene, _ clientv3.LeaseID) error {
		_, err := s.tg.client.Txn(s.ctx).Then(clientv3.OpPut("other", ""), clientv3.OpDelete(s.prefix, clientv3.WithPrefix())).Commit()
		return err
	}
	revoke := func(s *scene, lease clientv3.LeaseID) error {
		// clientv3 would retry after a timeout, and then not find the lease.
		_, err := pb.NewLeaseClient(s.tg.conn).LeaseRevoke(s.ctx, &pb.LeaseRevokeRequest{ID: int64(lease)})
		return err
	}
	opts := harness.Options{Members: 1, Env: []string{"QUARTET_GATEWAYD_REQUEST_TIMEOUT=5m"}}
	for _, command := range []string{"MEMBER", "STORED", "GATEWAYD"} {
		opts.Env = append(opts.Env, fmt.Sprintf("QUARTET_%s_MEMORY_BUDGET=%dMiB", command, memoryBudgetMiB))
	}
	for _, c := range []struct {
		name                        string
		keys, nameBytes, valueBytes int
		remove                      func(*scene, clientv3.LeaseID) error
		sample                      harness.Kind
	}{
		{"large values", 300, 3, 1 << 20, deleteRange, harness.Split},
		{"large values of a lease", 300, 3, 1 << 20, revoke, harness.Compact},
		{"many keys", 300_000, 6, 100, deleteInTxn, harness.Compact},
		{"long keys", 2000, 50_000, 10, revoke, harness.Split},
	} {
		t.Run(c.name, func(t *testing.T) {
			kinds := []harness.Kind{c.sample}
			if tier.Large.Selected() {
				kinds = []harness.Kind{harness.Compact, harness.Split}
			}
			onFresh(t, opts, func(t *testing.T, tg *target) {
				s := newScene(t, tg)
				s.ctx = patientContext(t)
				withinContainer(t, tg.Cluster)
				lease := clientv3.LeaseID(s.grant(3600))
				s.fillKeys(c.keys, c.nameBytes, c.valueBytes, clientv3.WithLease(lease))
				watch := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(s.revision() + 1)}
				live := tg.client.Watch(s.ctx, s.prefix, watch...)
				// A member's request timeout is fixed, and a busy machine may exceed it.
				if err := c.remove(s, lease); err != nil && !strings.Contains(err.Error(), "was applied") && !strings.Contains(err.Error(), "timed out") {
					t.Fatal(err)
				}
				s.wantDeletes("live", live, c.keys, c.nameBytes, c.valueBytes)
				s.wantDeletes("from the history", tg.client.Watch(s.ctx, s.prefix, watch...), c.keys, c.nameBytes, c.valueBytes)
				for _, read := range [][]clientv3.OpOption{{clientv3.WithPrefix(), clientv3.WithSerializable()}, {clientv3.WithPrefix()}} {
					if got, err := tg.client.Get(s.ctx, s.prefix, read...); err != nil || got.Count > 0 {
						t.Errorf("keys are left, or the read failed: %v", err)
					}
				}
			}, kinds...)
		})
	}
}
