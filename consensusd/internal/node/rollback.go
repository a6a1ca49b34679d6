package node

import (
	"maps"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// A data directory that was rolled back as a whole looks intact, so only the peers can reveal the loss. The leader
// reports which committed entries each member has acknowledged, and every member repeats what it has learned.
// A report precedes the Raft messages of each stream. A rolled-back member therefore stops before it exchanges a
// vote with a peer that remembers its lost entries. A peer forgets when it restarts.

// position identifies an entry. The index alone does not, because a rolled-back log may end with uncommitted
// entries that a later leader has replaced.
type position struct{ index, term uint64 }

// acknowledgements returns the triples for peerpb.Report.Acknowledged.
func (n *Node) acknowledgements() []uint64 {
	known := n.cluster.acknowledged
	if n.leads() {
		n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
			if index := min(pr.Match, n.delivered); index > known[id].index { // a later leader may remove uncommitted entries
				if term, err := n.deps.Storage.Term(index); err == nil {
					known[id] = position{index, term}
				}
			}
		})
	}
	maps.DeleteFunc(known, func(id uint64, _ position) bool { return n.state.Members.Find(id) == nil })
	triples := make([]uint64, 0, 3*len(n.state.Members))
	for _, m := range n.state.Members {
		triples = append(triples, m.Id, known[m.Id].index, known[m.Id].term)
	}
	return triples
}

// learnAcknowledgements merges the triples of a peer's report. It reports whether the local log lacks an entry
// that this member has acknowledged.
func (n *Node) learnAcknowledgements(triples []uint64) (lost bool) {
	for ; len(triples) >= 3; triples = triples[3:] {
		id, at := triples[0], position{triples[1], triples[2]}
		if at.index <= n.cluster.acknowledged[id].index {
			continue
		}
		if id == n.cfg.ID.Member {
			if term, err := n.deps.Storage.Term(at.index); at.index > n.last || err == nil && term != at.term {
				return true
			}
		}
		n.cluster.acknowledged[id] = at
	}
	return false
}

// onLogLost ends the member before it can handle another message.
func (n *Node) onLogLost() {
	n.ended = true
	n.Expelled(errs.ErrLogLost)
}
