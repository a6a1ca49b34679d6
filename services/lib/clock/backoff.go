package clock

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// Backoff yields the pauses between retries. Each pause is twice the previous one, up to a limit.
// It is not safe for concurrent use.
type Backoff struct {
	pauses    backoff.ExponentialBackOff
	saturated bool
}

// NewBackoff returns a Backoff whose pauses grow from first to limit.
func NewBackoff(first, limit time.Duration) *Backoff {
	return &Backoff{pauses: backoff.ExponentialBackOff{InitialInterval: first, MaxInterval: limit, Multiplier: 2}}
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	if b.saturated {
		return b.pauses.MaxInterval
	}
	return b.pauses.NextBackOff()
}

// Wait sleeps for the next pause. It returns ctx's error if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Reset returns to the first pause. Call it after a success.
func (b *Backoff) Reset() {
	b.pauses.Reset()
	b.saturated = false
}

// Saturate skips to the longest pause. Call it after a failure that a prompt retry cannot fix.
func (b *Backoff) Saturate() { b.saturated = true }
