package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

func TestOnlyLeadersTickTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tick, members = 100 * time.Millisecond, 5
		phases := make(map[time.Duration]bool)
		for range members {
			ticker := newRaftTicker(clock.Real(), tick)
			defer ticker.Stop()
			phase := func() time.Duration {
				now := <-ticker.C()
				return now.Sub(now.Truncate(tick))
			}
			following := phase()
			phases[following] = true
			if ticker.setLeading(true); phase() != 0 {
				t.Error("the tick of a leader is not aligned")
			}
			if ticker.setLeading(false); phase() != following {
				t.Error("a former leader has not returned to its phase")
			}
		}
		if len(phases) == 1 {
			t.Error("all followers tick at the same phase")
		}
	})
}
