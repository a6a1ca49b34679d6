package cluster_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/inproc"
)

// standsAt makes a store report one position.
func standsAt(index, term uint64) *ailment {
	return new(ailment(func(h *storepb.Heartbeat) (*storepb.Heartbeat, error) {
		h.Applied.Index, h.Applied.Term = index, term
		return h, nil
	}))
}

func TestAbandonedStoreIsNotAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, stores := withStores(t, 0)
		stores[0].has.Store(standsAt(900, 3))
		stores[1].has.Store(standsAt(100, 4))
		stores[2].has.Store(standsAt(100, 4))
		until(t, d, "the first store is ejected", func(v cluster.View) bool { return v.StoreEjected(1) && !v.StoreEjected(2) && !v.StoreEjected(3) })
	})
}

func TestTermOfAnUnconfirmedMemberDoesNotHideTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, returned := inproc.NewFabric(), status(1, 9, 0)
		returned.Unconfirmed, returned.Members = true, members[:2]
		tell(t, f, "c1", returned)
		tell(t, f, "c2", status(2, 4, 2))
		until(t, run(t, f, "c1", "c2"), "2 leads three members", func(v cluster.View) bool {
			return v.Leader == 2 && len(v.Members) == 3 && v.Members[0].Reachable
		})
	})
}

// The daemon has seen the index 100 in term 4, when its member reports something else.
func TestDaemonEndsWhenItsEntriesAreLost(t *testing.T) {
	leads := func(term, last uint64) *consensuspb.Status {
		s := status(1, term, 1)
		s.Last = last
		return s
	}
	again := leads(4, 200)
	again.Process = 1
	joining := status(5, 0, 0)
	joining.ClusterId, joining.Epoch, joining.History = 8, 2, 3
	for name, c := range map[string]struct {
		next *consensuspb.Status
		want error
	}{
		"an election":                         {leads(5, 101), context.DeadlineExceeded},
		"a leader with a shorter log":         {leads(5, 100), cluster.ErrReplaced},
		"a second leader of the term":         {again, cluster.ErrReplaced},
		"a leader of an earlier term":         {leads(3, 200), cluster.ErrReplaced},
		"the member joins a restored cluster": {joining, cluster.ErrReplaced},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, store := inproc.NewFabric(), &beating{}
				member, server := tell(t, f, "c1", leads(4, 100)), f.Server("s1")
				store.has.Store(standsAt(100, 4))
				storepb.RegisterStoreServer(server, store)
				t.Cleanup(server.Stop)
				time.AfterFunc(time.Second, func() { member.say(c.next) })
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := cluster.New(cluster.Config{Local: "c1", Dialer: f}).Run(ctx); !errors.Is(err, c.want) {
					t.Errorf("Run returned %v, want %v", err, c.want)
				}
			})
		})
	}
}

// A candidate with a stalled disk sends no vote request, and a crash returns it to the leader's term.
func TestTermOfACandidateDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		tell(t, f, "c1", status(1, 4, 1))
		candidate := tell(t, f, "c2", status(2, 5, 0))
		d := cluster.New(cluster.Config{Seeds: []string{"c1", "c2"}, Dialer: f})
		time.AfterFunc(time.Second, func() {
			if v := d.View(); v.Leader != 1 || v.Term != 4 {
				t.Errorf("the view has the leader %d in term %d", v.Leader, v.Term)
			}
			candidate.say(status(2, 4, 1))
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := d.Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Run returned %v", err)
		}
	})
}
