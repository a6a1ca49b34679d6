package transfer

import (
	"context"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// Grace is how long a pin outlasts the last progress of its transfer.
	Grace = 30 * time.Second
	// purgeWaitMax is how long a purge waits for transfers that make progress.
	purgeWaitMax = time.Hour
)

// Pins keep the positions that are being copied from being purged.
type Pins struct {
	clock clock.Clock

	mu struct {
		sync.Mutex
		held  map[engine.Position]*pin
		holds map[*Hold]bool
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
	p.mu.held, p.mu.holds = make(map[engine.Position]*pin), make(map[*Hold]bool)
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

// Hold is the pin of one snapshot. It needs no renewal, because a client may pause and cannot resume.
type Hold struct {
	engine.Position
	pins    *Pins
	since   time.Duration
	diskLow func() bool
}

// Hold is Take for a snapshot. Once the Hold is older than Grace, a purge drops it if diskLow returns true.
func (p *Pins) Hold(where func() engine.Position, diskLow func() bool) *Hold {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := &Hold{Position: where(), pins: p, since: p.clock.Now(), diskLow: diskLow}
	p.mu.holds[h] = true
	return h
}

// Dropped reports whether a purge may have changed the state at the position.
func (h *Hold) Dropped() bool {
	h.pins.mu.Lock()
	defer h.pins.mu.Unlock()
	return !h.pins.mu.holds[h]
}

// Release lets purges proceed.
func (h *Hold) Release() {
	h.pins.mu.Lock()
	defer h.pins.mu.Unlock()
	delete(h.pins.mu.holds, h)
}

// Begin calls begin, which starts a purge, when no position below the stamp is pinned. The purge must
// spare the state at that stamp and at all later ones. New transfers therefore never delay it, however
// often a receiver retries. After purgeWaitMax, Begin drops the older pins, and their transfers fail.
func (p *Pins) Begin(ctx context.Context, spared engine.Stamp, begin func()) error {
	deadline := p.clock.Now() + purgeWaitMax
	if p.maybeBegin(spared, deadline, begin) {
		return nil
	}
	tick := p.clock.Ticker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C():
			if p.maybeBegin(spared, deadline, begin) {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// maybeBegin drops the expired pins and holds, and calls begin unless one below spared remains.
func (p *Pins) maybeBegin(spared engine.Stamp, deadline time.Duration, begin func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, blocked := p.clock.Now(), false
	for pos, h := range p.mu.held {
		if older := pos.Stamp < spared; h.until <= now || older && deadline <= now {
			delete(p.mu.held, pos)
		} else if older {
			blocked = true
		}
	}
	for h := range p.mu.holds {
		switch {
		case h.Stamp >= spared:
		case deadline <= now || h.since+Grace <= now && h.diskLow():
			delete(p.mu.holds, h)
		default:
			blocked = true
		}
	}
	if !blocked {
		begin()
	}
	return !blocked
}
