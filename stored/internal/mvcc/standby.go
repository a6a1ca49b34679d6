package mvcc

import (
	"context"
	"sync/atomic"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Standby connects the readers of a store with its pipeline. A store that nobody uses goes on standby, and then receives
// its entries late. The next reader ends the standby. It is safe for concurrent use.
type Standby struct {
	used atomic.Bool
	// ended is nil unless the store is on standby. The channel is closed when the store has caught up.
	ended atomic.Pointer[chan struct{}]
	wake  chan struct{}
}

// Use ends the standby without waiting, and postpones the next one.
func (s *Standby) Use() {
	if !s.used.Load() { // concurrent reads must not compete for the cache line
		s.used.Store(true)
	}
	s.interrupt()
}

// CatchUp ends the standby, and waits until the store has the delayed entries or ctx ends. Unlike Use, it does not postpone
// the next standby, so that monitoring does not keep a store awake.
func (s *Standby) CatchUp(ctx context.Context) {
	ended := s.interrupt()
	if ended == nil {
		return
	}
	select {
	case <-ended:
	case <-ctx.Done():
	}
}

// interrupt wakes the pipeline. It returns nil if the store is not on standby.
func (s *Standby) interrupt() <-chan struct{} {
	ended := s.ended.Load()
	if ended == nil {
		return nil
	}
	clock.Wake(s.wake)
	return *ended
}

// Active reports whether the store is on standby, or still catches up after it.
func (s *Standby) Active() bool { return s.ended.Load() != nil }

// TakeUsed reports whether Use was called since the previous call.
func (s *Standby) TakeUsed() bool { return s.used.Swap(false) }

// Begin puts the store on standby. The returned channel receives a value when a reader needs the store.
// Only the pipeline calls Begin, End and TakeUsed.
func (s *Standby) Begin() <-chan struct{} {
	select {
	case <-s.wake: // from the previous standby
	default:
	}
	s.ended.Store(new(make(chan struct{})))
	if s.used.Load() { // that reader may have missed the standby
		clock.Wake(s.wake)
	}
	return s.wake
}

// End releases the readers that wait in CatchUp. It does nothing unless the store is on standby.
func (s *Standby) End() {
	if ended := s.ended.Swap(nil); ended != nil {
		close(*ended)
	}
}
