package clock

import (
	"sync"
	"time"
)

// alignedPeriodMax is the longest period of an aligned ticker. A slower ticker causes few wake-ups, and usually
// starts work that the members should not all do at the same time.
const alignedPeriodMax = time.Second

// A tick that comes up to 1/earlyTickShare of a period before a multiple counts as the tick of that multiple.
const earlyTickShare = 64

// Ticker implements Clock.
func (realClock) Ticker(d time.Duration) Ticker {
	if d <= 0 || d > alignedPeriodMax {
		return plainTicker{time.NewTicker(d)} // panics if d is not positive
	}
	t := &alignedTicker{period: d, c: make(chan time.Time, 1)}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.timer = time.AfterFunc(untilMultiple(time.Now(), d), t.fire)
	return t
}

// SetPhase makes an aligned ticker fire at phase after each multiple of its period. The next tick still comes
// within one period. SetPhase has no effect on other tickers.
func SetPhase(ticker Ticker, phase time.Duration) {
	t, ok := ticker.(*alignedTicker)
	if !ok {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.phase == phase {
		return
	}
	t.mu.phase = phase
	if t.mu.timer.Stop() { // otherwise the ticker is stopped, or fire is about to run
		t.scheduleLocked(time.Now())
	}
}

// untilMultiple returns the time from now to the wall clock's next multiple of d. The result is in (0, d].
func untilMultiple(now time.Time, d time.Duration) time.Duration {
	return now.Truncate(d).Add(d).Sub(now)
}

type plainTicker struct{ *time.Ticker }

func (t plainTicker) C() <-chan time.Time { return t.Ticker.C }

// alignedTicker reads the wall clock only to compute the length of the next wait. A jump of the wall clock
// can therefore shorten one interval, but lengthen it only by the margin for early ticks.
type alignedTicker struct {
	period time.Duration
	c      chan time.Time

	mu struct {
		sync.Mutex
		timer   *time.Timer // runs fire
		phase   time.Duration
		stopped bool
	}
}

func (t *alignedTicker) C() <-chan time.Time { return t.c }

func (t *alignedTicker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.stopped = true
	t.mu.timer.Stop()
}

func (t *alignedTicker) fire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.stopped {
		return
	}
	// If the wall clock is a little slower than the timer, the multiple that this tick stands for is still ahead.
	now, margin := time.Now(), t.period/earlyTickShare
	t.mu.timer.Reset(margin + untilMultiple(now.Add(margin-t.mu.phase), t.period))
	select {
	case t.c <- now:
	default:
	}
}

func (t *alignedTicker) scheduleLocked(now time.Time) {
	t.mu.timer.Reset(untilMultiple(now.Add(-t.mu.phase), t.period))
}
