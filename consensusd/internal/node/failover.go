package node

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// failover is an election that begins before the election timeout, because there is evidence that the leader
// is gone. It uses only pre-votes, so a minority with false evidence cannot depose the leader.
type failover struct {
	// term is the term of the lost leader, or 0 if no failover runs.
	term  uint64
	ticks int
	// rank is the number of ticks to wait. Each remaining voter with a lower ID adds one.
	rank int
	// yielded is set once a better candidate has requested this member's pre-vote.
	yielded bool
	// early is the latest pre-vote request, which Raft ignores while it knows a leader.
	early   *raftpb.Message
	earlyAt time.Duration
}

// Down implements transport.Receiver.
func (n *Node) Down(peer uint64) {
	select {
	case n.down <- peer:
	default: // the election timeout still applies
	}
}

// flappingTime is how long closed connections start no election after they have proved to be poor evidence.
const flappingTime = time.Minute

// flapping holds the ends of that time according to this member and to its peers.
type flapping struct{ local, reported time.Duration }

// onDown handles the loss of all connections with a peer. A member that loses most of its peers at once suspects
// the network. It tells them when they are back, so a flapping link causes at most one election.
func (n *Node) onDown(peer uint64) {
	now, voters, up := n.deps.Clock.Now(), n.conf.GetVoters(), 0
	if !n.election.over {
		return // the members of a cluster start in any order
	}
	n.cluster.down[peer] = now
	for _, id := range voters {
		if at, ok := n.cluster.down[id]; !ok || now-at > time.Duration(n.cfg.ElectionTicks)*n.cfg.Tick {
			up++
		}
	}
	if up < quorum(len(voters)) {
		n.flapping.local, n.failover = now+flappingTime, failover{}
		n.updateCluster()
	}
	if now >= max(n.flapping.local, n.flapping.reported) {
		n.beginFailover(peer, 0, "its connections have closed")
	}
}

// beginFailover forgets the leader, if that is peer. No voter campaigns for delay whole ticks.
func (n *Node) beginFailover(peer uint64, delay int, why string) {
	s, voters := n.raw.BasicStatus(), n.conf.GetVoters()
	if s.Lead != peer || s.RaftState != raft.StateFollower || !slices.Contains(voters, n.cfg.ID.Member) {
		return
	}
	n.deps.Log.Info("the leader is gone; starting an election early", "peer", fmt.Sprintf("%x", peer), "why", why)
	n.step(&raftpb.Message{Type: raftpb.MsgForgetLeader.Enum()})
	before := n.failover
	n.failover = failover{term: s.GetTerm(), rank: delay}
	for _, id := range voters {
		if id < n.cfg.ID.Member && id != peer {
			n.failover.rank++
		}
	}
	if before.early != nil && n.deps.Clock.Now()-before.earlyAt <= n.cfg.Tick {
		n.onPreVote(before.early)
	}
	if n.failover.rank == 0 {
		n.campaignEarly()
	}
}

// failingOver reports whether a failover runs. It ends when the term changes, when the leader is heard again, or
// after an election timeout.
func (n *Node) failingOver() bool {
	if f := &n.failover; f.term != 0 {
		if s := n.raw.BasicStatus(); s.GetTerm() != f.term || s.Lead != raft.None || f.ticks >= n.cfg.ElectionTicks {
			*f = failover{}
		}
	}
	return n.failover.term != 0
}

// tickFailover campaigns once the voters with lower IDs have had a tick each.
func (n *Node) tickFailover() {
	if n.failingOver() {
		if n.failover.ticks++; n.failover.ticks > n.failover.rank {
			n.campaignEarly()
		}
	}
}

// campaignEarly requests pre-votes, unless this member supports another candidate or is stopping.
func (n *Node) campaignEarly() {
	if !n.failover.yielded && !n.handover.begun {
		n.campaign()
	}
}

// onPreVote handles a pre-vote request. During a failover, a member supports only a candidate with a newer log, or
// with an equal log and a lower ID. Two candidates therefore do not split the vote, whatever the round trip takes.
//
// A candidate with an older log starts a failover at a follower whose leader has been silent for an election timeout. The
// election would otherwise wait for the random timeout of another member.
func (n *Node) onPreVote(m *raftpb.Message) {
	lastTerm, err := n.deps.Storage.Term(n.last)
	if err != nil {
		lastTerm = n.term // the entry is not written yet
	}
	newer := cmp.Or(cmp.Compare(m.GetLogTerm(), lastTerm), cmp.Compare(m.GetIndex(), n.last))
	if lead := n.raw.BasicStatus().Lead; newer < 0 && lead != raft.None && !n.heardWithin(lead, n.cfg.ElectionTicks-1) {
		n.beginFailover(lead, 0, "it is silent, and another member campaigns with an older log")
	}
	if !n.failingOver() || m.GetTerm() != n.failover.term+1 {
		n.failover.early, n.failover.earlyAt = m, n.deps.Clock.Now()
		n.step(m)
		return
	}
	if cmp.Or(newer, cmp.Compare(n.cfg.ID.Member, m.GetFrom())) > 0 {
		n.failover.yielded, n.supported = true, m
		n.step(m)
	} else if n.raw.BasicStatus().RaftState == raft.StateFollower {
		n.campaignEarly()
	}
}

// onVote handles a vote request. A candidate that this member has supported gets its vote even if the leader was
// heard in between. The candidate's term deposes that leader anyway, so a refusal would only cost another election.
func (n *Node) onVote(m *raftpb.Message) {
	if m.GetFrom() == n.supported.GetFrom() && m.GetTerm() == n.supported.GetTerm() && m.GetTerm() > n.raw.BasicStatus().GetTerm() {
		n.step(&raftpb.Message{Type: raftpb.MsgForgetLeader.Enum()})
	}
	n.step(m)
}

// isolation counts the ticks in which the leader of a term has heard no quorum.
type isolation struct {
	term  uint64
	ticks int
}

// isolated reports whether this member led the term, and has heard no quorum for an election timeout.
func (n *Node) isolated() bool {
	return n.isolation.term == n.term && n.isolation.ticks >= n.cfg.ElectionTicks
}

// tickIsolation tells the followers of an isolated leader to forget it. If only the path to the leader is broken,
// its heartbeats would keep them waiting until Raft's quorum check, and then for another election timeout.
func (n *Node) tickIsolation() {
	i := &n.isolation
	voters := n.conf.GetVoters()
	heard := n.countVoters(func(id uint64) bool { return id == n.cfg.ID.Member || n.heardWithin(id, 1) })
	leading := n.role == raft.StateLeader
	switch {
	case leading && (i.term != n.term || heard >= quorum(len(voters))):
		*i = isolation{term: n.term}
	case n.activeVoters() >= quorum(len(voters)):
		i.ticks = min(i.ticks+1, n.cfg.ElectionTicks-1)
	default:
		i.ticks++
	}
	if !n.isolated() || i.ticks >= 2*n.cfg.ElectionTicks {
		return
	}
	for _, id := range voters {
		if id != n.cfg.ID.Member {
			n.deps.Sender.Send([]*raftpb.Message{{Type: raftpb.MsgForgetLeader.Enum(), From: &n.cfg.ID.Member, To: &id, Term: new(n.term)}})
		}
	}
}
