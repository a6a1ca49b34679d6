package flow

import (
	"cmp"
	"slices"
	"time"
)

// stall follows the progress of a connection or a stream from tick to tick.
type stall struct {
	ticks int   // without progress
	moved int64 // bytes at the last progress
}

// count records one tick, and reports whether the client has kept the gateway waiting for stallTicks.
func (s *stall) count(waits bool, moved int64) bool {
	if !waits || moved-s.moved >= progressBytesMin {
		*s = stall{moved: moved}
		return false
	}
	s.ticks++
	return s.ticks >= stallTicks
}

// shortageLocked returns the bytes that calls or backlogs lack for a quarter of their ceiling. It is positive while a
// client starves.
func (b *Budget) shortageLocked() int64 {
	shortage := b.ceiling()/4 - min(b.roomLocked(calls), b.roomLocked(backlog))
	if shortage <= 0 && b.starvingLocked() {
		return 1
	}
	return shortage
}

func (b *Budget) starvingLocked() bool {
	return !b.starvedAt.IsZero() && time.Since(b.starvedAt) <= 2*tickInterval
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
	stalled := b.stalledLocked(shortage > 0)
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
	if !b.starvingLocked() {
		b.starvedAt = time.Time{} // later calls need no clock
	}
	b.scheduleLocked()
}

// stalledLocked records one tick, and returns the stalled connections. A connection that is otherwise in use, such as that
// of a proxy, is stalled by one stream only while another client starves.
func (b *Budget) stalledLocked(short bool) (stalled []*intake) {
	unread := map[*intake]bool{} // true if a stream of the connection is stalled
	for c := range b.backlogged {
		waits := c.awaited.Load() != 0
		if c.stall.count(short && waits && !c.conn.control.Paused(), c.drained.Load()) {
			unread[c.conn] = true
		} else if waits && !unread[c.conn] {
			unread[c.conn] = false
		}
	}
	for c := range b.conns {
		stalledStream, hasUnread := unread[c]
		// The gateway itself delays a connection that is paused or waits for a turn.
		waits := (hasUnread || c.owed.Load() > 0) && c.ended == c.lastEnded && c.queued.Load() == 0 && !c.control.Paused()
		c.lastEnded = c.ended
		if c.stall.count(short && waits, c.bytesRead.Load()+c.bytesWritten.Load()) || (stalledStream && b.starvingLocked()) {
			stalled = append(stalled, c)
		}
	}
	return stalled
}

// waitingBytes returns the memory of a connection that a stopped client can make grow.
func (t *tenant) waitingBytes() int64 { return t.charged[calls] + t.charged[backlog] }
