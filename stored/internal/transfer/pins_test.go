package transfer

import (
	"context"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func TestPurgingWaitsForExports(t *testing.T) {
	var now clock.Manual
	p := NewPins(&now)
	at := func(s engine.Stamp) func() engine.Position {
		return func() engine.Position { return engine.Position{Stamp: s} }
	}
	begun := 0
	maybe := func(want bool) {
		t.Helper()
		if got := p.maybeBegin(3, time.Hour, func() { begun++ }); got != want {
			t.Errorf("purging may begin: %v", got)
		}
	}
	first := p.Take(at(1))
	p.Take(at(1))
	second := p.Take(at(2))
	maybe(false)
	p.Release(first)
	p.Release(second)
	maybe(false) // the other copy of the first
	now.Advance(Grace / 2)
	if !p.Extend(first) {
		t.Error("a pin was lost")
	}
	now.Advance(Grace - 1)
	maybe(false)
	now.Advance(1)
	maybe(true)
	if p.Extend(first) {
		t.Error("a pin outlived its grace")
	}
	if begun != 1 {
		t.Errorf("purging began %d times", begun)
	}
}

func TestBeginEndsWithItsContext(t *testing.T) {
	p := NewPins(&clock.Manual{})
	p.Take(func() engine.Position { return engine.Position{} })
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := p.Begin(ctx, 1, func() { t.Error("began") }); err == nil {
		t.Error("no error")
	}
}

func TestReceiversCannotBlockAPurge(t *testing.T) {
	var now clock.Manual
	p := NewPins(&now)
	older := p.Take(func() engine.Position { return engine.Position{Stamp: 1} })
	newer := p.Take(func() engine.Position { return engine.Position{Stamp: 2} })
	if !p.maybeBegin(1, purgeWaitMax, func() {}) {
		t.Error("a pin blocks a purge that spares its position")
	}
	for !p.maybeBegin(2, purgeWaitMax, func() {}) {
		if now.Now() >= purgeWaitMax {
			t.Fatal("a slow receiver blocks the purge beyond the limit")
		}
		p.Extend(older)
		p.Extend(newer)
		now.Advance(Grace / 2)
	}
	if now.Now() != purgeWaitMax || p.Extend(older) || !p.Extend(newer) {
		t.Errorf("the purge began after %v; it must drop only the older pin, at the limit", now.Now())
	}
}

func TestSnapshotsCannotBlockAPurge(t *testing.T) {
	for diskLow, limit := range map[bool]time.Duration{false: purgeWaitMax, true: Grace} {
		var now clock.Manual
		p := NewPins(&now)
		hold := func(s engine.Stamp) *Hold {
			return p.Hold(func() engine.Position { return engine.Position{Stamp: s} }, func() bool { return diskLow })
		}
		older, newer := hold(1), hold(2)
		for now.Now() <= limit && !p.maybeBegin(2, purgeWaitMax, func() {}) {
			now.Advance(Grace / 2)
		}
		if now.Now() != limit || !older.Dropped() || newer.Dropped() {
			t.Errorf("the purge began after %v; it must drop only the older hold, after %v", now.Now(), limit)
		}
	}
}
