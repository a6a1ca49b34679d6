package pace

import (
	"testing"
	"time"
)

func TestLimitFollowsTheShortestRound(t *testing.T) {
	var o Overlap
	if o.Limit() != 1 {
		t.Fatalf("the limit is %d before any round, want 1", o.Limit())
	}
	now := time.Duration(0)
	for _, step := range []struct {
		name        string
		pause, took time.Duration
		limit       int
	}{
		{"another region", 0, 40 * time.Millisecond, RoundsMax},
		{"another zone", 0, 3 * time.Millisecond, 3},
		{"a local network", 0, 200 * time.Microsecond, 1},
		{"a local network under load", time.Second, 40 * time.Millisecond, 1},
		{"a lasting change", shortestAgeMax, 40 * time.Millisecond, RoundsMax},
	} {
		started := now + step.pause
		now = started + step.took
		o.Finished(started, now)
		if o.Limit() != step.limit {
			t.Errorf("%s: the limit is %d, want %d", step.name, o.Limit(), step.limit)
		}
	}
}

func TestRoundsAreSpreadOverTheLatestRoundTime(t *testing.T) {
	const spacing, now = 5 * time.Millisecond, time.Second
	var o Overlap
	o.Finished(0, RoundsMax*spacing/2)
	o.Finished(now-RoundsMax*spacing, now)
	o.Started(now)
	if got := o.Delay(now+time.Millisecond, 1); got != spacing-time.Millisecond {
		t.Errorf("1 ms after a start the delay is %v, want %v", got, spacing-time.Millisecond)
	}
	if got := o.Delay(now+2*spacing, 1); got != 0 {
		t.Errorf("after the spacing the delay is %v", got)
	}
	if got := o.Delay(now, 0); got != 0 {
		t.Errorf("without a round in flight the delay is %v", got)
	}
}
