package backup

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// A costly step takes a snapshot or transfers a base. The pause after each failure doubles between these limits.
const (
	costlyPauseMin = 5 * time.Second
	costlyPauseMax = 30 * time.Minute
)

// backoff is the last pause after a costly step, or 0 if that step succeeded.
type backoff time.Duration

func (b *backoff) next() time.Duration {
	*b = backoff(min(max(2*time.Duration(*b), costlyPauseMin), costlyPauseMax))
	return time.Duration(*b)
}

// retry repeats a cheap step until it succeeds or ctx ends.
func (w *Writer) retry(ctx context.Context, action string, step func() error) error {
	for delay := retryMin; ; delay = min(2*delay, retryMax) {
		err := step()
		if err == nil {
			return nil
		}
		w.failed(ctx, action, err)
		if err := clock.Sleep(ctx, delay); err != nil {
			return err
		}
	}
}

// retryCostly repeats a costly step until it succeeds or ctx ends. It makes no attempt while the target refuses the
// heartbeat, so an outage does not lengthen the pause. Pruning ends a pause, because the step may have lacked space.
func (w *Writer) retryCostly(ctx context.Context, action string, step func() error) error {
	var pauses backoff
	for ctx.Err() == nil {
		if w.targetDown.Load() {
			_ = clock.Sleep(ctx, maintainInterval) // the loop checks ctx
			continue
		}
		err := step()
		if err == nil {
			return nil
		}
		w.failed(ctx, action, err)
		_ = clock.SleepOrWake(ctx, pauses.next(), w.pruner.freed)
	}
	return ctx.Err()
}

func (w *Writer) failed(ctx context.Context, action string, err error) {
	if ctx.Err() == nil {
		w.status.errors.Inc()
		w.log.Warn(action+" failed; retrying", "error", err)
	}
}
