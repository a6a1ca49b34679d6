package clock

import (
	"context"
	"time"
)

// Sleep returns after d, or with ctx's error when that ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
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
