package node

import (
	"fmt"
	"math/rand/v2"
	"sort"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// A new leader draws an ID, and proposes it directly after Raft's empty entry. Every member derives its logid.Lineage from
// these entries. The metadata and the snapshots keep the lineage of the truncated entries.

// identify gives a new leadership of this member its ID.
func (n *Node) identify() {
	if n.role != raft.StateLeader || n.own.term == n.term {
		return
	}
	n.own.term, n.own.id = n.term, rand.Uint64()|1
	err := n.raw.Propose(deliver.LeadershipPayload(n.own.id))
	if err != nil {
		n.own.id = 0
		n.deps.Log.Debug("proposing the ID of the leadership failed; only its term identifies it", "err", err)
	}
}

// extendLineage records the snapshot and the entries of an append. A peer must learn of a leadership before it receives
// an entry of it, so the caller sends the messages of the same Ready afterwards.
func (n *Node) extendLineage(m *raftpb.Message) {
	l := n.lineage
	if s := m.GetSnapshot(); s != nil {
		l = lineageOf(s)
	}
	_, term := l.Last()
	for i, e := range m.Entries {
		id := deliver.LeadershipIn(e)
		if e.GetTerm() == n.own.term {
			id = n.own.id
		}
		if i == 0 || i == len(m.Entries)-1 || id != 0 || logid.Term(e.GetTerm()) != term {
			term = logid.Term(e.GetTerm())
			l = l.Append(logid.Index(e.GetIndex()), term, id)
		}
	}
	changed := !l.SameLeaderships(n.lineage)
	n.lineage = l
	if changed {
		n.leaderships = l.Continued().Proto()
		n.sendReport(n.report)
	}
}

// currentLineage describes the cluster's log as far as this member knows it. With a leader, that is the leader's log with
// all its future entries. Without one, it is the local log. It is the zero Lineage while neither the leader's
// report nor the local log has an entry of the leader's term.
func (n *Node) currentLineage() (l logid.Lineage, led bool) {
	if n.lead == raft.None {
		return n.lineage, false
	}
	for _, l := range [...]logid.Lineage{n.cluster.logs[n.lead].whole, n.lineage} {
		_, term := l.Last()
		if term == logid.Term(n.term) {
			return l.Continued(), true
		}
	}
	return logid.Lineage{}, true
}

func (n *Node) committedLineage() logid.Lineage { return n.lineage.UpTo(logid.Index(n.delivered)) }

// ReadLineage returns the lineage of a stored log. It continues the saved lineage if that reaches the log. Releases up to
// 0.4.0 save none.
func ReadLineage(s Storage, saved logid.Lineage) (logid.Lineage, error) {
	first, err := s.FirstIndex()
	if err != nil {
		return saved, err
	}
	last, err := s.LastIndex()
	if err != nil {
		return saved, err
	}
	termAt := func(index uint64) logid.Term {
		term, _ := s.Term(index) // 0 outside the log
		return logid.Term(term)
	}
	l := saved
	end, term := l.Last()
	if term == 0 || termAt(uint64(end)) != term {
		l = logid.LineageAt(logid.ID{Index: logid.Index(first - 1), Term: termAt(first - 1)})
		end = logid.Index(first - 1)
	}
	for start := uint64(end) + 1; start <= last; {
		term = termAt(start)
		next := start + uint64(sort.Search(int(last+1-start), func(i int) bool { return termAt(start+uint64(i)) > term }))
		// The ID is in the second entry of a term. The saved lineage may end with the first one.
		entries, err := s.Entries(start, min(start+2, next), committedBytesMax)
		if err != nil {
			return saved, fmt.Errorf("read entry %d: %w", start, err)
		}
		for _, e := range entries {
			l = l.Append(logid.Index(e.GetIndex()), term, deliver.LeadershipIn(e))
		}
		if next > start+uint64(len(entries)) {
			l = l.Append(logid.Index(next-1), term, 0)
		}
		start = next
	}
	return l, nil
}
