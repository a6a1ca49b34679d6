package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const testTick = 100 * time.Millisecond

func TestOnlyMembersWithALeaderTickTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const members = 5
		phases := make(map[time.Duration]bool)
		for range members {
			ticker := newRaftTicker(clock.Real(), testTick)
			defer ticker.Stop()
			phase := func() time.Duration {
				now := <-ticker.C()
				return now.Sub(now.Truncate(testTick))
			}
			own := phase()
			phases[own] = true
			if ticker.setShared(true); phase() != 0 {
				t.Error("the shared tick is not aligned")
			}
			if ticker.setShared(false); phase() != own {
				t.Error("the member has not returned to its phase")
			}
		}
		if len(phases) == 1 {
			t.Error("all members without a leader tick at the same phase")
		}
	})
}

// With a steady ticker, the last tick of an election timeout comes within one tick of that timeout's end.
func TestChangeOfPhaseKeepsTheElectionTimeout(t *testing.T) {
	const electionTicks = 10
	for arrival := time.Millisecond; arrival < testTick; arrival += testTick / 10 {
		for ownPhase := time.Duration(0); ownPhase < testTick; ownPhase += testTick / 10 {
			synctest.Test(t, func(t *testing.T) {
				c := clock.Real()
				ticker := newRaftTicker(c, testTick)
				defer ticker.Stop()
				ticker.ownPhase = ownPhase
				ticker.setShared(true)
				time.Sleep(arrival)
				heard := c.Now()
				for ticks := 0; ticks < electionTicks; {
					<-ticker.C()
					if ticker.counts(c.Now(), heard) {
						ticks++
					}
					ticker.setShared(c.Now()-heard <= sharedSilenceTicks*testTick)
				}
				if took := c.Now() - heard; took < (electionTicks-1)*testTick-testTick/tickJitterShare || took > electionTicks*testTick {
					t.Errorf("heartbeat at %v, phase %v: %d ticks took %v", arrival, ownPhase, electionTicks, took)
				}
			})
		}
	}
}
