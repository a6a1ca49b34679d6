package node

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/logid"
)

// If the disks of a quorum are rolled back, that quorum commits new entries in the place of entries that another
// member has committed, and may even reuse their terms. Raft assumes that this cannot happen: the member would
// acknowledge entries that it does not have. This file detects such conflicts before Raft sees a message. Package heal
// decides which member gives up its log.

const (
	// payloadSearchMax limits the entries that are read to find the last payload.
	payloadSearchMax = 32
	// conflictElections is for how many election timeouts a peer is refused after a conflict. Not every message shows
	// the conflict, and the peer's heartbeats would keep the other members from electing a leader.
	conflictElections = 10
)

// sumOf returns the checksum of an entry. The content of a membership change does not count, because the members'
// first entries may differ in the names of their peers.
func sumOf(e *raftpb.Entry) uint32 {
	if e.GetType() != raftpb.EntryNormal {
		return 0
	}
	return logid.Sum(e.Data)
}

// fingerprintAt returns the fingerprint of an entry on the disk, or nil if the entry cannot be read.
func (n *Node) fingerprintAt(index uint64) *logpb.Fingerprint {
	if last, _ := n.deps.Storage.LastIndex(); index > last {
		return nil
	}
	entries, err := n.deps.Storage.Entries(index, index+1, 0)
	if err != nil || len(entries) == 0 {
		return nil
	}
	return &logpb.Fingerprint{At: &logpb.LogID{Index: index, Term: entries[0].GetTerm()}, Sum: sumOf(entries[0])}
}

// describeLog adds the committed position and the newest fingerprint to a report.
func (n *Node) describeLog(r *peerpb.Report) *peerpb.Report {
	if last, _ := n.deps.Storage.LastIndex(); last != n.newestSearched {
		n.newestSearched, n.newest = last, n.fingerprintAt(last)
		for f := n.newest; f != nil && f.Sum == 0 && last-f.At.Index < payloadSearchMax; {
			if f = n.fingerprintAt(f.At.Index - 1); f.GetSum() != 0 {
				n.newest = f
			}
		}
	}
	r.Committed, r.Newest = &logpb.LogID{Index: n.delivered, Term: n.deliveredTerm}, n.newest
	return r
}

// refuses reports whether a peer's batch must not reach Raft.
func (n *Node) refuses(from uint64, messages []*raftpb.Message, report *peerpb.Report) bool {
	if n.conflicts(messages, report) {
		n.cluster.refusedUntil[from] = n.deps.Clock.Now() + conflictElections*time.Duration(n.cfg.ElectionTicks)*n.cfg.Tick
	}
	until, ok := n.cluster.refusedUntil[from]
	return ok && n.deps.Clock.Now() < until
}

// conflicts reports whether a peer's batch shows that its log conflicts with the local one.
func (n *Node) conflicts(messages []*raftpb.Message, report *peerpb.Report) bool {
	if at := report.GetCommitted(); at.GetIndex() > 0 {
		// Terms never decrease along a log.
		if n.replacesCommitted(at.Index, at.Term) || at.Index > n.delivered && at.Term < n.deliveredTerm {
			return true
		}
	}
	if f := report.GetNewest(); f != nil && report.Self != nil && n.hasTwin(f.At.GetIndex(), f.At.GetTerm(), f.Sum) {
		return true
	}
	for _, m := range messages {
		switch t, sameTerm := m.GetType(), m.GetTerm() == n.term; {
		case (t == raftpb.MsgApp || t == raftpb.MsgHeartbeat) && sameTerm && n.lead != raft.None && n.lead != m.GetFrom():
			return true // the term has two leaders
		case t == raftpb.MsgApp && m.GetTerm() >= n.term && n.appendConflicts(m):
			return true
		case t == raftpb.MsgAppResp && sameTerm && n.role == raft.StateLeader && !m.GetReject() && m.GetIndex() > n.last:
			return true // the follower has committed more than its leader has
		}
	}
	return false
}

// appendConflicts compares the entries of an append with those that the log already has at their indexes.
func (n *Node) appendConflicts(m *raftpb.Message) bool {
	if n.replacesCommitted(m.GetIndex(), m.GetLogTerm()) {
		return true
	}
	for _, e := range m.Entries {
		if e.GetIndex() > n.last {
			break
		}
		if n.replacesCommitted(e.GetIndex(), e.GetTerm()) || n.hasTwin(e.GetIndex(), e.GetTerm(), sumOf(e)) {
			return true
		}
	}
	return false
}

// replacesCommitted reports whether an entry would take the place of a committed entry of another term.
func (n *Node) replacesCommitted(index, term uint64) bool {
	if index == 0 || index > n.delivered {
		return false
	}
	local, err := n.deps.Storage.Term(index)
	return term > n.deliveredTerm || err == nil && local != term
}

// hasTwin reports whether the log has a different entry with the same index and term.
func (n *Node) hasTwin(index, term uint64, sum uint32) bool {
	if local, err := n.deps.Storage.Term(index); err != nil || local != term {
		return false
	}
	f := n.fingerprintAt(index)
	return f != nil && f.At.Term == term && f.Sum != sum
}
