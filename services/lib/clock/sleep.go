package clock

import (
	"context"
	"time"
)

// Sleep waits for d. It returns ctx's error if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error { return SleepOrWake(ctx, d, nil) }

// SleepOrWake is like Sleep, but returns nil early if wake is signaled or closed. wake may be nil.
func SleepOrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-wake:
		return nil
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Wake signals wake without blocking. If the channel is full, the pending signal also stands for this one.
func Wake(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// Next tells of the wall clock's next multiple of d, within d whatever that clock does. Those
// who do the same again and again then do it together, and share wake-ups and batches.
func Next(d time.Duration) <-chan time.Time {
	return time.After(UntilNext(d))
}

// UntilNext returns the wait of Next, which is at most d. A frequent loop passes it to the Reset method of
// one timer, so that an idle process does not allocate.
func UntilNext(d time.Duration) time.Duration { return untilMultiple(time.Now(), d) }
