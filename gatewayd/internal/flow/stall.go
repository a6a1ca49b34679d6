package flow

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Durations are counted in ticks, so a pause of the gateway itself does not count against a client.
const (
	tickInterval = 500 * time.Millisecond
	// A client is stalled if it moves less than progressBytesMin in stallTicks. Responses to pings stay below that.
	stallTicks       = 10
	progressBytesMin = 16 << 10
	// starvedTicks is how long a client counts as starving after it has found no room.
	starvedTicks = 2
	// collectionPause is the time after a requested garbage collection in which no other is requested, relative to its
	// duration.
	collectionPause = 4
)

// alert is the state of the ticks, which run only while memory may be short.
type alert struct {
	ticks        int // that remain; a tick is scheduled unless it is 0
	starved      int // ticks for which a client still counts as starving
	collectAfter time.Time
}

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

// alertLocked keeps ticks running for long enough to find stalled clients.
func (b *Budget) alertLocked() {
	if b.alert.ticks == 0 {
		time.AfterFunc(tickInterval, b.tick)
	}
	b.alert.ticks = stallTicks + starvedTicks
}

// starveLocked records that an admitted call waits for memory that other clients hold.
func (b *Budget) starveLocked() {
	b.alert.starved = starvedTicks
	b.alertLocked()
}

// tick measures the memory again, ends the waits for which there is room, and closes stalled connections if room is lacking.
func (b *Budget) tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.needLocked() > b.bytesAt(doubtLevel) || b.alert.starved > 0 {
		b.collectLocked()
	}
	need := b.needLocked()
	b.ageOverdraftLocked()
	b.wakeLocked()
	short := (need > b.bytesAt(waitLevel) && b.measuredAboveLocked(b.held[uploads], waitLevel)) || b.alert.starved > 0
	unsentExcess := b.responses.bytes - b.limits.Unsent
	stalled := b.stalledLocked(short || unsentExcess > 0)
	if short {
		b.closeLocked(stalled, max(need-b.bytesAt(waitLevel), 0)+2*b.guarantee(), b.guarantee()/2, "the memory budget is short")
	} else {
		for c := range stalled {
			stalled[c] = b.unsentOf(&c.charged)
		}
		b.closeLocked(stalled, unsentExcess, b.limits.Unsent/2+1, "--unsent-bytes is exceeded")
	}
	b.alert.starved = max(b.alert.starved-1, 0)
	if unsentExcess <= 0 && len(b.waiters) == 0 {
		b.alert.ticks--
	}
	if b.alert.ticks > 0 {
		time.AfterFunc(tickInterval, b.tick)
	}
}

// collectLocked runs a garbage collection, unless there has just been one, and releases the mutex meanwhile. A process that
// admits nothing allocates little, and would keep its last reading for minutes.
func (b *Budget) collectLocked() {
	began := time.Now()
	if b.limits.Other != nil || began.Before(b.alert.collectAfter) || began.Sub(b.gauge.latest.at) < tickInterval/2 {
		return
	}
	b.mu.Unlock()
	b.gauge.collect()
	b.mu.Lock()
	b.gauge.sampledAt = time.Time{}
	b.alert.collectAfter = time.Now().Add(collectionPause * time.Since(began))
}

// stalledLocked records one tick, and returns the stalled connections with the memory that they hold up. A connection that is
// otherwise in use, such as that of a proxy, counts only with its stalled streams, and only while a client starves.
func (b *Budget) stalledLocked(short bool) map[*intake]int64 {
	stalled := map[*intake]int64{}
	for c := range b.backlogged {
		waits := c.awaited.Load() != 0 && !c.conn.control.Paused()
		if c.stall.count(short && waits, c.drained.Load()) && b.alert.starved > 0 {
			stalled[c.conn] += c.charged.pending()
		}
	}
	for c := range b.conns {
		// The gateway itself delays a connection that is paused or waits for a turn.
		waits := c.awaiting.Load()+c.owed.Load() > 0 && c.queued.Load() == 0 && !c.control.Paused()
		if c.stall.count(short && waits, c.bytesRead.Load()+c.served.Load()) {
			stalled[c] = c.charged.pending()
		}
	}
	return stalled
}

// pending returns the memory that a client would release by sending or reading.
func (c *charges) pending() int64 { return c.total() - c[streams] - c[keepAlives] }

// closeLocked closes the largest of the stalled connections until they have made up for a shortage, unless all hold less than
// the tolerated bytes. It spares the smallest. Neither gRPC nor net/http has another way to drop a queued message.
func (b *Budget) closeLocked(stalled map[*intake]int64, shortage, tolerated int64, cause string) {
	var total int64
	for _, bytes := range stalled {
		total += bytes
	}
	shortage = min(shortage, total-tolerated/4)
	largestFirst := slices.SortedFunc(maps.Keys(stalled), func(x, y *intake) int { return cmp.Compare(stalled[y], stalled[x]) })
	for _, c := range largestFirst {
		if shortage <= 0 || total < tolerated {
			return
		}
		shortage -= stalled[c]
		b.disconnect(c, stalled[c], "that has stopped sending or reading, because "+cause)
	}
}

// disconnect closes a connection that holds the given bytes, and counts that as a refusal.
func (b *Budget) disconnect(c *intake, held int64, reason string) {
	if c.closed.Swap(true) {
		return
	}
	b.countRefusal()
	go func() { // both calls can block
		_ = c.Close() // the connection may be closed already
		b.log.Warn("closed a client connection "+reason, "client", c.RemoteAddr().String(), "held_bytes", held)
	}()
}
