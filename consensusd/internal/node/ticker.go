package node

import (
	"math/rand/v2"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// raftTicker is the source of Raft's ticks.
//
// A leader ticks at the wall clock's multiples of the tick, so its heartbeats arrive while the other timers of all
// members fire. Every other member ticks at a random phase. With a common phase, two followers that drew the same
// election timeout would campaign at the same instant and split the vote.
type raftTicker struct {
	clock.Ticker
	followerPhase time.Duration
}

func newRaftTicker(c clock.Clock, tick time.Duration) raftTicker {
	t := raftTicker{Ticker: c.Ticker(tick), followerPhase: rand.N(tick)}
	t.setLeading(false)
	return t
}

// setLeading selects the phase of the following ticks.
func (t raftTicker) setLeading(leading bool) {
	phase := t.followerPhase
	if leading {
		phase = 0
	}
	clock.SetPhase(t.Ticker, phase)
}
