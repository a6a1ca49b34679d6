package node

import (
	"maps"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// The package comment explains which appends the leader holds back for a member on standby.

const (
	// holdMax is how long an append may be held back.
	holdMax = 5 * time.Millisecond
	// heldBytesMax limits the entries that are held back for one member.
	heldBytesMax = 256 << 10
	// awakeTicks is how long a member that was woken gets every append at once. Its report is current by then.
	awakeTicks = 3
)

// standby is the leader's state of the members on standby.
type standby struct {
	// prompt lists the voters that have completed the latest quorums, the latest first.
	prompt []uint64
	// awakeUntil has the time until which a member's report of a standby does not count.
	awakeUntil map[uint64]time.Duration
	held       map[uint64]heldAppends
	// due fires within holdMax after any append was held. It is running if timing is true.
	due    *time.Timer
	timing bool
}

// heldAppends are the appends that wait for one member, in order. Only the last one can be without entries.
type heldAppends struct {
	messages []*raftpb.Message
	bytes    uint64
}

func newStandby() standby {
	return standby{awakeUntil: make(map[uint64]time.Duration), held: make(map[uint64]heldAppends), due: time.NewTimer(math.MaxInt64)}
}

// sendOrHold holds an append back, or adds it to the outgoing messages after the appends that were held for its receiver.
func (n *Node) sendOrHold(out []*raftpb.Message, m *raftpb.Message) []*raftpb.Message {
	s, to := &n.standby, m.GetTo()
	held := s.held[to]
	if last := len(held.messages) - 1; last >= 0 && len(held.messages[last].Entries) == 0 {
		held.messages = held.messages[:last] // m has the same commit index or a later one
	}
	held.bytes += storedBytes(m.Entries)
	if held.bytes > heldBytesMax || !n.mayHold(m) {
		delete(s.held, to)
		return append(append(out, held.messages...), m)
	}
	held.messages = append(held.messages, m)
	s.held[to] = held
	if !s.timing {
		s.timing = true
		s.due.Reset(holdMax)
	}
	return out
}

// mayHold reports whether neither a store nor a commit waits for an append.
func (n *Node) mayHold(m *raftpb.Message) bool {
	s, to := &n.standby, m.GetTo()
	if !n.cluster.reports[to].GetStandby() || !n.leads() || to == n.cluster.publisher || n.deps.Clock.Now() < s.awakeUntil[to] {
		return false
	}
	hasQuorum := len(s.prompt)+1 >= quorum(len(n.conf.GetVoters()))
	catchesUp := m.GetIndex() < n.commit
	return len(m.Entries) == 0 || (hasQuorum && !catchesUp && !slices.Contains(s.prompt, to))
}

// rankAck makes a voter prompt if it acknowledges an entry that is not committed yet. It must precede Raft's step.
func (n *Node) rankAck(m *raftpb.Message) {
	s, voters, from := &n.standby, n.conf.GetVoters(), m.GetFrom()
	if m.GetReject() || m.GetIndex() <= n.commit || !slices.Contains(voters, from) {
		return
	}
	others := slices.DeleteFunc(s.prompt, func(id uint64) bool { return id == from })
	s.prompt = slices.Insert(others, 0, from)
	s.prompt = s.prompt[:min(len(s.prompt), quorum(len(voters))-1)]
}

// rankAgain sends the entries to all members until the quickest of them have completed a quorum.
func (n *Node) rankAgain() {
	n.standby.prompt = n.standby.prompt[:0]
	n.releaseAll()
}

// tickStandby starts a new ranking, because a prompt voter may be slower than another one by less than holdMax.
func (n *Node) tickStandby() {
	now := n.deps.Clock.Now()
	maps.DeleteFunc(n.standby.awakeUntil, func(_ uint64, until time.Duration) bool { return until <= now })
	n.rankAgain()
}

// wake sends the appends that are held for a member, and holds none for awakeTicks.
func (n *Node) wake(peer uint64) {
	if n.cluster.reports[peer].GetStandby() {
		n.standby.awakeUntil[peer] = n.deps.Clock.Now() + awakeTicks*n.cfg.Tick
	}
	n.release(peer)
}

func (n *Node) wakeAll() {
	for _, m := range n.state.Members {
		n.wake(m.Id)
	}
}

// release sends the appends that are held for a member.
func (n *Node) release(peer uint64) {
	if held, ok := n.standby.held[peer]; ok {
		delete(n.standby.held, peer)
		n.deps.Sender.Send(held.messages)
	}
}

// releaseAll sends all appends that are held. Its order is fixed, so that a simulation can be repeated.
func (n *Node) releaseAll() {
	n.standby.timing = false
	n.standby.due.Stop()
	for _, peer := range slices.Sorted(maps.Keys(n.standby.held)) {
		n.release(peer)
	}
}
