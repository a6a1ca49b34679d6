package node

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// If the disks of a quorum are rolled back, that quorum commits new entries in the place of entries that another
// member has committed, and may even reuse their terms. Raft assumes that this cannot happen: the member would
// acknowledge entries that it does not have. This file detects such conflicts before Raft sees a message. Package heal
// decides which member gives up its log.

// conflictElections is for how many election timeouts a peer is refused after a conflict. Not every message shows
// the conflict, and the peer's heartbeats would keep the other members from electing a leader.
const conflictElections = 10

// peerLog is what a peer has reported about its log.
type peerLog struct{ whole, committed logid.Lineage }

// learnLog records a peer's report. The reports on the two streams of a peer can overtake each other.
func (n *Node) learnLog(from uint64, r *peerpb.Report) {
	p := n.cluster.logs[from]
	if r.Self != nil {
		p = peerLog{} // the peer may have restarted with another log
	}
	if r.Lineage != nil {
		l := logid.LineageFromProto(r.Lineage)
		_, known := p.whole.Last()
		_, term := l.Last()
		if term >= known {
			p.whole = l
		}
	}
	at := logid.FromProto(r.Committed)
	p.committed = p.whole.UpTo(at.Index)
	if p.whole.TermAt(at.Index) != at.Term {
		p.committed = logid.LineageAt(at)
	}
	n.cluster.logs[from] = p
}

// refuses reports whether a peer's log is proven to conflict with the local one, by this batch or by a recent one.
func (n *Node) refuses(from uint64, messages []*raftpb.Message, report *peerpb.Report) bool {
	if report != nil {
		n.learnLog(from, report)
	}
	if n.conflicts(n.cluster.logs[from], messages) {
		n.cluster.refusedUntil[from] = n.deps.Clock.Now() + conflictElections*time.Duration(n.cfg.ElectionTicks)*n.cfg.Tick
	}
	until, ok := n.cluster.refusedUntil[from]
	return ok && n.deps.Clock.Now() < until
}

// mayBeOverwrittenBy reports whether this member leads, and a peer has committed entries of a later term whose ancestry is
// too old to tell. That is no conflict, so the leader only ignores the peer. A deposed leader then steps down for lack of
// a quorum, and follows. A leader of a rolled-back cluster keeps its quorum, which proves the rollback to the peer (see
// StaleLeaders).
func (n *Node) mayBeOverwrittenBy(peer peerLog) bool {
	_, term := peer.committed.Last()
	described, _ := peer.whole.Last()
	return n.role == raft.StateLeader && uint64(term) > n.term && described != 0 &&
		peer.whole.Compare(n.committedLineage()) == logid.Unknown
}

// StaleLeaders returns the members that have sent a heartbeat of a term before that of a committed entry. Such a leader
// was deposed, unless the cluster was rolled back. A report is dropped while another one waits.
func (n *Node) StaleLeaders() <-chan *consensuspb.Member { return n.staleLeaders }

// noteStaleLeader reports the sender of a heartbeat to StaleLeaders.
func (n *Node) noteStaleLeader(from uint64) {
	member := n.state.Members.Find(from)
	if member == nil {
		return
	}
	select {
	case n.staleLeaders <- member:
	default:
	}
}

// conflicts reports whether a peer's log or one of its messages conflicts with the local log.
func (n *Node) conflicts(peer peerLog, messages []*raftpb.Message) bool {
	committed := n.committedLineage()
	index, term := peer.committed.Last()
	if peer.whole.RepeatsTerm(n.lineage) || peer.committed.Compare(committed) == logid.Diverged ||
		uint64(index) > n.delivered && term != 0 && uint64(term) < n.deliveredTerm { // terms never decrease along a log
		return true
	}
	replaces := func(index, term uint64) bool {
		at := logid.ID{Index: logid.Index(index), Term: logid.Term(term)}
		return index <= n.delivered && logid.LineageAt(at).Compare(committed) == logid.Diverged
	}
	for _, m := range messages {
		switch t, sameTerm := m.GetType(), m.GetTerm() == n.term; {
		case (t == raftpb.MsgApp || t == raftpb.MsgHeartbeat) && sameTerm && n.lead != raft.None && n.lead != m.GetFrom():
			return true // the term has two leaders
		case t == raftpb.MsgAppResp && sameTerm && n.role == raft.StateLeader && !m.GetReject() && m.GetIndex() > n.last:
			return true // the follower has committed more than its leader has
		case t == raftpb.MsgApp && m.GetTerm() >= n.term:
			// Two logs that differ at one index also differ at all later ones, so the last committed index decides.
			index, term := m.GetIndex(), m.GetLogTerm()
			for _, e := range m.Entries {
				if e.GetIndex() <= n.delivered {
					index, term = e.GetIndex(), e.GetTerm()
				}
			}
			if uint64(committed.TermAt(logid.Index(index))) != term && replaces(index, term) {
				return true
			}
		}
	}
	return false
}
