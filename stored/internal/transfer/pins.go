package transfer

import (
	"context"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Grace is how long an export that does not move is kept.
const Grace = 30 * time.Second

// Pins keep the positions that are being copied from being purged.
type Pins struct {
	clock clock.Clock

	mu struct {
		sync.Mutex
		held map[engine.Position]*pin
	}
}

// pin is the copies being made of one position.
type pin struct {
	copies int
	until  time.Duration
}

// NewPins returns Pins that hold nothing.
func NewPins(c clock.Clock) *Pins {
	p := &Pins{clock: c}
	p.mu.held = make(map[engine.Position]*pin)
	return p
}

// Take pins the position that where returns. No purging begins between the two.
func (p *Pins) Take(where func() engine.Position) engine.Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	pos := where()
	h := p.mu.held[pos]
	if h == nil {
		h = &pin{}
		p.mu.held[pos] = h
	}
	h.copies++
	h.until = p.clock.Now() + Grace
	return pos
}

// Extend keeps a pin for another Grace; false if it was given up, and then what
// was read since the last call may have holes.
func (p *Pins) Extend(pos engine.Position) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.mu.held[pos]
	if h == nil {
		return false
	}
	h.until = p.clock.Now() + Grace
	return true
}

// Release says that a copy is complete.
func (p *Pins) Release(pos engine.Position) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h := p.mu.held[pos]; h != nil {
		if h.copies--; h.copies == 0 {
			delete(p.mu.held, pos)
		}
	}
}

// Begin calls begin, which lets purging start, as soon as nothing is pinned.
func (p *Pins) Begin(ctx context.Context, begin func()) error {
	if p.maybeBegin(begin) {
		return nil
	}
	tick := p.clock.Ticker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C():
			if p.maybeBegin(begin) {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (p *Pins) maybeBegin(begin func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.clock.Now()
	for pos, h := range p.mu.held {
		if h.until <= now {
			delete(p.mu.held, pos)
		}
	}
	if len(p.mu.held) > 0 {
		return false
	}
	begin()
	return true
}
