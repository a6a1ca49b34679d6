package node

import (
	"math/rand/v2"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// A follower leaves the shared phase when its leader has been silent for sharedSilenceTicks.
	sharedSilenceTicks = 2
	// A follower's tick still counts if it is up to 1/tickJitterShare of a tick early.
	tickJitterShare = 8
)

// raftTicker is the source of Raft's ticks.
//
// A leader and the followers that hear it tick at the wall clock's multiples of the tick. A tick, a heartbeat and the
// other timers of a member then share one wake-up. Every other member ticks at a random phase. With a common phase,
// two followers that drew the same election timeout would campaign at the same instant and split the vote.
type raftTicker struct {
	clock.Ticker
	tick, ownPhase time.Duration

	// silentTicks counts the ticks since heard, which is the time of the leader's last message.
	heard       time.Duration
	silentTicks int
}

func newRaftTicker(c clock.Clock, tick time.Duration) *raftTicker {
	t := &raftTicker{Ticker: c.Ticker(tick), tick: tick, ownPhase: rand.N(tick)}
	t.setShared(false)
	return t
}

// onTicker handles a signal of the ticker.
func (n *Node) onTicker(t *raftTicker) {
	following := n.role == raft.StateFollower && n.lead != raft.None
	if !following || t.counts(n.deps.Clock.Now(), n.cluster.heard[n.lead]) {
		n.tick()
	}
	if n.failingOver() && n.failover.ticks <= n.failover.rank {
		return // a change of the phase would shorten the wait for this member's turn
	}
	t.setShared(n.role == raft.StateLeader || following && n.heardWithin(n.lead, sharedSilenceTicks))
}

// setShared selects the phase of the following ticks.
func (t *raftTicker) setShared(shared bool) {
	phase := t.ownPhase
	if shared {
		phase = 0
	}
	clock.SetPhase(t.Ticker, phase)
}

// counts reports whether a follower's tick counts. A change of the phase shortens one interval, which must not shorten
// the election timeout. The ticks since the leader's last message are therefore limited to those of a steady ticker.
func (t *raftTicker) counts(now, heard time.Duration) bool {
	if heard != t.heard {
		t.heard, t.silentTicks = heard, 0
	}
	if now-heard+t.tick/tickJitterShare < time.Duration(t.silentTicks)*t.tick {
		return false
	}
	t.silentTicks++
	return true
}
