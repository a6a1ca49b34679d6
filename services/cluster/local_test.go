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
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

var (
	// sharedLog is the log of member 3 at its restart. laterLog continues it, and forkedLog has replaced its last entries.
	sharedLog = logid.Lineage{}.Append(1, 2, 22).Append(50, 2, 22)
	laterLog  = sharedLog.Append(51, 4, 44)
	forkedLog = sharedLog.Append(20, 3, 33)
)

// following returns the status of a member whose log a leader has accepted.
func following(member, leader uint64, log logid.Lineage) *consensuspb.Status {
	_, term := log.Last()
	s := status(member, uint64(term), leader)
	s.Lineage = log.Continued().Proto()
	return s
}

// restarted returns the status of member 3 before a leader has accepted its log.
func restarted(log logid.Lineage) *consensuspb.Status {
	s := status(3, 2, 0)
	s.Unconfirmed, s.Commit, s.Lineage = true, 50, log.Proto()
	return s
}

// expectLeader checks that the leader is settled after many ticks of the Directory. The minute is simulated time.
func expectLeader(t *testing.T, d *cluster.Directory, when string, want uint64) {
	t.Helper()
	time.Sleep(time.Minute)
	if got := d.View().Leader; got != want {
		t.Errorf("%s, the leader is %d, want %d", when, got, want)
	}
}

func TestRestartedMemberKnowsNoLeaderUntilOneReachesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		tell(t, f, "c1", following(1, 1, laterLog))
		local := tell(t, f, "c3", restarted(sharedLog))
		d := runWith(t, cluster.Config{Local: "c3", Dialer: f})
		expectLeader(t, d, "before a heartbeat", 0)
		local.stuck.Store(true)
		expectLeader(t, d, "while the member is slow", 0)
		local.stuck.Store(false)
		local.say(restarted(laterLog.Continued()))
		expectLeader(t, d, "while the member catches up", 1)
		local.say(following(3, 1, laterLog))
		expectLeader(t, d, "after the start", 1)
		local.say(restarted(sharedLog))
		tell(t, f, "c2", following(2, 2, laterLog.Append(60, 5, 55)))
		expectLeader(t, d, "after the member has lost its leader", 2)
	})
}

func TestRestartedMemberWithoutAQuorumSeesItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		tell(t, f, "c1", status(1, 2, 0))
		tell(t, f, "c3", restarted(sharedLog))
		d := runWith(t, cluster.Config{Local: "c3", Dialer: f})
		until(t, d, "the peer is reachable", func(v cluster.View) bool { return len(v.Members) > 0 && v.Members[0].Reachable })
	})
}

// logless is a consensusd that waits for a Raft log.
type logless struct {
	consensuspb.UnimplementedConsensusServer
}

func (logless) Observe(*consensuspb.ObserveRequest, consensuspb.Consensus_ObserveServer) error {
	return errs.ErrNotReady
}

func TestMemberThatGivesUpItsLogFollowsTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		tell(t, f, "c1", following(1, 1, laterLog))
		local := tell(t, f, "c3", restarted(sharedLog))
		d := runWith(t, cluster.Config{Local: "c3", Dialer: f})
		expectLeader(t, d, "with a log", 0)
		local.server.Stop()
		server := f.Server("c3")
		consensuspb.RegisterConsensusServer(server, logless{})
		t.Cleanup(server.Stop)
		expectLeader(t, d, "without a log", 1)
	})
}

// Member 1 has returned to a time when it was a quorum by itself. runWith fails the test if the Directory ends.
func TestIntactMemberIgnoresARolledBackLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		rolledBack := tell(t, f, "c1", following(1, 1, forkedLog))
		consensuspb.RegisterReadIndexesServer(rolledBack.server, confirming{term: 3})
		store, server := &beating{}, f.Server("s1")
		store.has.Store(new(ailment(func(h *storepb.Heartbeat) (*storepb.Heartbeat, error) {
			h.Applied.Index, h.Applied.Term, h.Lineage = 25, 3, forkedLog.Proto()
			return h, nil
		})))
		storepb.RegisterStoreServer(server, store)
		t.Cleanup(server.Stop)
		local := tell(t, f, "c3", restarted(sharedLog))
		d := runWith(t, cluster.Config{Local: "c3", Dialer: f})
		expectLeader(t, d, "without a quorum", 0)
		if !d.View().StoreEjected(1) {
			t.Error("the rolled-back store is used")
		}
		local.say(restarted(laterLog.Continued()))
		expectLeader(t, d, "after the first heartbeat", 0)
		local.say(following(3, 2, laterLog))
		expectLeader(t, d, "after the election", 2)
	})
}

func TestPeerProvesARollbackToAMemberWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		local := tell(t, f, "c3", following(3, 2, laterLog))
		peer := tell(t, f, "c1", following(1, 1, forkedLog))
		consensuspb.RegisterReadIndexesServer(peer.server, confirming{term: 3})
		time.AfterFunc(time.Second, func() { local.say(status(3, 4, 0)) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := cluster.New(cluster.Config{Local: "c3", Dialer: f}).Run(ctx)
		if !errors.Is(err, cluster.ErrReplaced) {
			t.Errorf("Run returned %v", err)
		}
	})
}
