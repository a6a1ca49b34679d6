package flow

import (
	"cmp"
	"slices"
	"time"
)

// stall follows the progress of a connection from tick to tick.
type stall struct {
	ticks int   // without progress
	moved int64 // bytes that the connection had moved at its last progress
	ended int   // calls that had ended by then
}

// shortageLocked returns the bytes that calls or backlogs lack for a quarter of their ceiling.
func (b *Budget) shortageLocked() int64 {
	return b.ceiling()/4 - min(b.roomLocked(calls), b.roomLocked(backlog))
}

// scheduleLocked keeps ticks running while room is short.
func (b *Budget) scheduleLocked() {
	if !b.ticking && b.shortageLocked() > 0 {
		b.ticking = true
		time.AfterFunc(tickInterval, b.tick)
	}
}

// tick closes stalled connections, the largest first, until they have made up for the shortage. Neither gRPC nor net/http
// has another way to drop a part of a request or a queued message.
func (b *Budget) tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ticking = false
	shortage := b.shortageLocked()
	var stalled []*intake
	for c := range b.conns {
		if c.countStall(shortage > 0) {
			stalled = append(stalled, c)
		}
	}
	slices.SortFunc(stalled, func(x, y *intake) int { return cmp.Compare(y.waitingBytes(), x.waitingBytes()) })
	for _, c := range stalled {
		if shortage <= 0 {
			break
		}
		held := c.waitingBytes()
		shortage -= held
		delete(b.conns, c)
		go func() { // both calls can block
			_ = c.Close() // the connection may be closed already
			b.log.Warn("closed a client connection that has stopped sending or reading, because the memory budget is short",
				"client", c.RemoteAddr().String(), "held_bytes", held)
		}()
	}
	b.scheduleLocked()
}

// waitingBytes returns the memory of a connection that a stopped client can make grow.
func (t *tenant) waitingBytes() int64 { return t.charged[calls] + t.charged[backlog] }

// countStall records one tick, and reports whether the client has kept the gateway waiting for stallTicks. The gateway
// itself delays a connection that is paused or waits for a turn.
func (t *tenant) countStall(short bool) bool {
	waits := (t.owed.Load() > 0 || t.charged[backlog] > 0) && t.queued.Load() == 0 && !t.control.Paused()
	moved := t.bytesRead.Load() + t.bytesWritten.Load()
	if !short || !waits || t.ended != t.stall.ended || moved-t.stall.moved >= progressBytesMin {
		t.stall = stall{moved: moved, ended: t.ended}
		return false
	}
	t.stall.ticks++
	return t.stall.ticks >= stallTicks
}
