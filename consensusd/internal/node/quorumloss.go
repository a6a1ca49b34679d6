package node

import (
	"time"

	"go.etcd.io/raft/v3"
)

// quorumLossGrace is how long a leader that lost its quorum waits before it logs a warning. The last
// member of a cluster that is stopped member by member loses its quorum too, and exits within this time.
const quorumLossGrace = 5 * time.Second

// raftQuorumLossSuffix ends Raft's own warning about a lost quorum, which tickRaft replaces.
const raftQuorumLossSuffix = "stepped down to follower since quorum is not active"

// tickRaft advances Raft's clock. It logs a warning if this member stepped down for lack of a quorum
// and has had no leader for quorumLossGrace.
func (n *Node) tickRaft() {
	led := n.raw.BasicStatus().RaftState == raft.StateLeader
	n.raw.Tick()
	switch {
	case n.raw.BasicStatus().Lead != raft.None:
		n.quorumWarningIn = 0
	case led: // only the quorum check ends a leadership within a tick
		n.quorumWarningIn = quorumLossGrace
	case n.quorumWarningIn > 0:
		if n.quorumWarningIn -= n.cfg.Tick; n.quorumWarningIn <= 0 {
			n.deps.Log.Warn("this member stepped down as leader because it cannot reach a quorum, and no leader has been elected since")
		}
	}
}
