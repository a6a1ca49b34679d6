package node

import (
	"cmp"
	"fmt"
	"maps"

	"go.etcd.io/raft/v3"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Leadership is one term that this member leads.
type Leadership struct {
	Term  uint64
	Ended chan struct{} // closed when it is over
}

// Leadership returns the current one, nil when this member does not lead.
func (n *Node) Leadership() *Leadership { return n.leadership.Load() }

// leads tells whether the member leads, with an entry of the term delivered.
func (n *Node) leads() bool { return n.leadership.Load() != nil }

// updateLeadership begins or ends this member's leadership according to Raft's state.
func (n *Node) updateLeadership() {
	leading := n.role == raft.StateLeader
	if l := n.leadership.Load(); l != nil && (!leading || l.Term != n.term) {
		n.stopLeading()
	}
	n.failOutdatedReads()
	if leading && !n.leads() && n.deliveredTerm == n.term {
		n.leadership.Store(&Leadership{Term: n.term, Ended: make(chan struct{})})
		n.ledSince = n.deps.Clock.Now()
		n.deps.Metrics.IsLeader.Set(1)
	}
	n.updateView()
}

// stopLeading ends every stream and membership change of the term.
func (n *Node) stopLeading() {
	if l := n.leadership.Swap(nil); l != nil {
		close(l.Ended)
	}
	n.deps.Metrics.IsLeader.Set(0)
	n.failChanges()
}

// knownLeader is who may be called leader: one of whose term an entry was
// delivered here.
func (n *Node) knownLeader() uint64 {
	if n.deliveredTerm != n.term {
		return 0
	}
	return n.lead
}

// view is one state of what Observe shows. It is immutable.
type view struct {
	status *consensuspb.Status // positions are not filled in
	// lineage and led are the results of currentLineage.
	lineage logid.Lineage
	led     bool
	awaited uint64        // the index of the last snapshot's membership
	next    chan struct{} // closed when there is a newer one
}

// Observe returns the status, without positions, and a channel that is closed
// when it is no longer the newest.
func (n *Node) Observe() (*consensuspb.Status, <-chan struct{}) {
	v := n.view.Load()
	return v.status, v.next
}

// Identify returns a position of the current log with the ID of its leadership, if that is known. It does not block.
func (n *Node) Identify(at logid.ID) logid.ID { return n.view.Load().lineage.Identify(at) }

// updateView publishes the status if it has changed, and tells the stores.
func (n *Node) updateView() {
	defer n.hubState()
	n.confirmed = n.confirmed || n.acknowledgedByLeader && n.knownLeader() != 0
	old := n.view.Load()
	lineage, led := n.currentLineage()
	awaited := n.snapshots.state
	_, stall := n.Shortages()
	if old != nil && old.awaited == awaited.Index && old.led == led && old.lineage.SameLeaderships(lineage) && old.status.WriteStall == stall {
		s := old.status
		if s.Role == n.statusRole() && s.Term == n.term && s.Leader == n.knownLeader() && s.History == n.history() &&
			s.Publisher == n.cluster.publisher && s.MembersIndex == n.state.Index && maps.Equal(s.Waits, n.waits) && s.Unconfirmed != n.confirmed {
			return
		}
	}
	status := &consensuspb.Status{
		Role: n.statusRole(), Term: n.term, Leader: n.knownLeader(),
		Members: n.state.Members, MembersIndex: n.state.Index, Removed: n.state.Removed, History: n.history(),
		Publisher: n.cluster.publisher, Waits: n.waits, Unconfirmed: !n.confirmed, WriteStall: stall,
	}
	if awaited.Index > n.state.Index {
		status.SnapshotMembers = awaited.Members
	}
	end, _ := lineage.Last()
	if end != 0 || !led {
		status.Lineage = lineage.Proto()
	}
	n.cfg.ID.Describe(status)
	n.view.Store(&view{status, lineage, led, awaited.Index, make(chan struct{})})
	if old == nil {
		return
	}
	close(old.next)
	if old.status.Leader != status.Leader {
		if status.Leader != 0 { // as in etcd, the loss of a leader is not counted
			n.deps.Metrics.LeaderChanges.Inc()
		}
		n.deps.Log.Info("leader changed", "peer", fmt.Sprintf("%x", status.Leader), "term", status.Term)
		n.updateCluster()
	}
}

// history returns the history ID. A log that has none yet uses the ID of a snapshot that it has received,
// so that the local store copies only a store of that history.
func (n *Node) history() uint64 { return cmp.Or(n.state.History, n.snapshots.state.History) }

func (n *Node) statusRole() consensuspb.Status_Role {
	switch {
	case n.role == raft.StateLeader && n.leads():
		return consensuspb.Status_LEADER
	case n.role == raft.StateFollower:
		if m := n.state.Members.Find(n.cfg.ID.Member); m != nil && m.Learner {
			return consensuspb.Status_LEARNER
		}
		return consensuspb.Status_FOLLOWER
	default:
		return consensuspb.Status_CANDIDATE
	}
}
