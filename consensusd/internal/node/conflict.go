package node

import (
	"slices"
	"sort"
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
	// describedTermsMax limits the terms that a report describes.
	describedTermsMax = 16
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

// describeLog adds the committed position and the fingerprints of the recent terms to a report.
func (n *Node) describeLog(r *peerpb.Report) *peerpb.Report {
	if last, _ := n.deps.Storage.LastIndex(); last != n.newestSearched {
		n.newestSearched, n.newest = last, n.termEnds(last)
	}
	r.Committed, r.Newest = &logpb.LogID{Index: n.delivered, Term: n.deliveredTerm}, n.newest
	return r
}

// termEnds returns a fingerprint from the end of each recent term. Raft joins two logs where the shorter of their
// parts of one term ends, so the other member has that entry too, and can compare it.
func (n *Node) termEnds(last uint64) (ends []*logpb.Fingerprint) {
	first, _ := n.deps.Storage.FirstIndex() // the call cannot fail
	termAt := func(index uint64) uint64 {
		term, _ := n.deps.Storage.Term(index) // 0 once the entry is truncated
		return term
	}
	for end := last; end >= first && end > 0 && len(ends) < describedTermsMax; {
		term := termAt(end)
		start := first + uint64(sort.Search(int(end-first), func(i int) bool { return termAt(first+uint64(i)) >= term }))
		// An earlier term is not read again, because its entries may have left the cache.
		known := slices.IndexFunc(n.newest, func(f *logpb.Fingerprint) bool { return f.At.Term == term && termAt(f.At.Index) == term })
		if known > 0 && end != last {
			ends = append(ends, n.newest[known])
		} else if f := n.lastPayload(start, end); f != nil {
			ends = append(ends, f)
		}
		end = start - 1
	}
	return ends
}

// lastPayload returns the fingerprint of the last payload from start to end, or else that of the entry at end.
func (n *Node) lastPayload(start, end uint64) *logpb.Fingerprint {
	for index := end; index >= start && end-index <= payloadSearchMax; index-- {
		if f := n.fingerprintAt(index); f.GetSum() != 0 {
			return f
		}
	}
	return n.fingerprintAt(end)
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
	isTwin := func(f *logpb.Fingerprint) bool { return n.hasTwin(f.At.GetIndex(), f.At.GetTerm(), f.Sum) }
	if report.GetSelf() != nil && slices.ContainsFunc(report.Newest, isTwin) {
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
