package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/logid"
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

// confirming responds to each request for a read index with one term.
type confirming struct {
	consensuspb.UnimplementedReadIndexesServer
	term uint64
}

func (c confirming) Stream(stream consensuspb.ReadIndexes_StreamServer) error {
	_, err := stream.Recv()
	if err != nil {
		return err
	}
	return stream.Send(&consensuspb.ReadIndexResponse{Read: &logpb.LogID{Epoch: 1, Index: 200, Term: c.term}, Term: c.term})
}

// leads returns the status of the leader of a log.
func leads(log logid.Lineage) *consensuspb.Status {
	last, term := log.Last()
	s := status(1, uint64(term), 1)
	s.Last, s.Lineage = uint64(last), log.Continued().Proto()
	return s
}

// The daemon depends on the entry 100 of the leadership 44, when its member reports something else.
func TestDaemonEndsWhenItsEntriesAreLost(t *testing.T) {
	third := logid.Lineage{}.Append(1, 3, 33)
	fourth := third.Append(50, 4, 44)
	withoutLineage := func(s *consensuspb.Status) *consensuspb.Status {
		s.Lineage = nil
		return s
	}
	follows := func(log logid.Lineage) *consensuspb.Status {
		s := leads(log)
		s.Role, s.Leader = consensuspb.Status_FOLLOWER, 2
		return s
	}
	joining := status(5, 0, 0)
	joining.ClusterId, joining.Epoch, joining.History = 8, 2, 3
	for name, c := range map[string]struct {
		next *consensuspb.Status
		// readTerm is the term of the member's read indexes, if it differs from that of next.
		readTerm uint64
		lost     bool
	}{
		"an election":                           {next: leads(fourth.Append(101, 5, 55))},
		"an election in release 0.4.0":          {next: withoutLineage(leads(fourth.Append(101, 5, 0)))},
		"a shorter log in release 0.4.0":        {next: withoutLineage(leads(fourth.Append(100, 5, 0))), lost: true},
		"a log that has grown again":            {next: leads(fourth.Append(100, 5, 55).Append(900, 5, 0)), lost: true},
		"a follower of such a log":              {next: follows(fourth.Append(100, 5, 55)), lost: true},
		"a follower in an earlier term":         {next: follows(third), lost: true},
		"a second leadership of the term":       {next: leads(third.Append(50, 4, 45)), lost: true},
		"a quorum confirms an earlier term":     {next: leads(third), lost: true},
		"a deposed leader has not stepped down": {next: leads(third), readTerm: 4},
		"an abandoned leader has thawed":        {next: leads(third.Append(50, 9, 99)), readTerm: 4},
		"the member joins a restored cluster":   {next: joining, lost: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := inproc.NewFabric()
				member := tell(t, f, "c1", leads(fourth))
				consensuspb.RegisterReadIndexesServer(member.server, confirming{term: cmp.Or(c.readTerm, c.next.Term)})
				d := cluster.New(cluster.Config{Local: "c1", Dialer: f})
				time.AfterFunc(time.Second, func() {
					d.DependOn(logid.ID{Epoch: 1, Index: 100, Term: 4, Leadership: 44})
					member.say(c.next)
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				err := d.Run(ctx)
				if errors.Is(err, cluster.ErrReplaced) != c.lost {
					t.Errorf("Run returned %v", err)
				}
				if (c.lost || c.readTerm != 0) && d.View().Term > 4 {
					t.Error("the new leader was published")
				}
			})
		})
	}
}

// The change feed has brought a later term while no member was reachable.
func TestTermOfADependencyCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		member := tell(t, f, "c1", leads(logid.Lineage{}.Append(1, 3, 33)))
		consensuspb.RegisterReadIndexesServer(member.server, confirming{term: 3})
		d := cluster.New(cluster.Config{Seeds: []string{"c1"}, Dialer: f})
		time.AfterFunc(5*time.Second, func() { d.DependOn(logid.ID{Epoch: 1, Index: 100, Term: 4}) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := d.Run(ctx)
		if !errors.Is(err, cluster.ErrReplaced) {
			t.Errorf("Run returned %v", err)
		}
	})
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
