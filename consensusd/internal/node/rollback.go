package node

import (
	"maps"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/quartet-kv/quartet/services/errs"
)

// A data directory that was rolled back as a whole looks intact, so only the peers can reveal the loss. The leader
// reports which committed entries each member has acknowledged, and every member repeats what it has learned.
// A report precedes the Raft messages of each stream. A rolled-back member therefore stops before it exchanges a
// vote with a peer that remembers its lost entries. A peer forgets when it restarts.

// acknowledgements returns the pairs for peerpb.Report.Acknowledged.
func (n *Node) acknowledgements() []uint64 {
	known := n.cluster.acknowledged
	if n.leads() {
		n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
			known[id] = max(known[id], min(pr.Match, n.delivered)) // a later leader may remove uncommitted entries
		})
	}
	maps.DeleteFunc(known, func(id, _ uint64) bool { return n.state.Members.Find(id) == nil })
	pairs := make([]uint64, 0, 2*len(n.state.Members))
	for _, m := range n.state.Members {
		pairs = append(pairs, m.Id, known[m.Id])
	}
	return pairs
}

// learnAcknowledgements merges the pairs of a peer's report.
func (n *Node) learnAcknowledgements(pairs []uint64) {
	for ; len(pairs) >= 2; pairs = pairs[2:] {
		n.cluster.acknowledged[pairs[0]] = max(n.cluster.acknowledged[pairs[0]], pairs[1])
	}
}

// onLogLost ends the member before it can handle another message.
func (n *Node) onLogLost() {
	n.ended = true
	n.Expelled(errs.ErrLogLost)
}
