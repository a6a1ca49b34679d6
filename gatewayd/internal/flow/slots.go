package flow

import (
	"context"
	"sync"
	"time"
)

const (
	slotsMax = 4
	// slotTimeMax is the time after which a request loses its slot and continues, so that a slow one blocks no other.
	slotTimeMax = time.Second
)

// Slots limits how many requests prepare a response whose memory is unknown in advance. It is safe for concurrent use.
type Slots struct{ taken chan struct{} }

// NewSlots returns Slots of which none is taken.
func NewSlots() Slots { return Slots{make(chan struct{}, slotsMax)} }

// Take waits for a slot until ctx ends. Unless Take fails, the caller must call release, which is idempotent.
func (s Slots) Take(ctx context.Context) (release func(), err error) {
	select {
	case s.taken <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	free := sync.OnceFunc(func() { <-s.taken })
	expiry := time.AfterFunc(slotTimeMax, free)
	return func() {
		expiry.Stop()
		free()
	}, nil
}
