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
	// overdraftTicks is how long one response keeps other connections from exceeding the limit.
	overdraftTicks = 4
	// stallTicks is how long a connection with unread responses must accept no data to count as stalled.
	stallTicks = 10
)

// progressBytesMin is how much a connection must accept in stallTicks to keep an excess of waiting calls. Responses to
// pings stay below it.
const progressBytesMin = 16 << 10

// scheduleLocked keeps ticks running while the limit is exceeded or an overdraft is in use.
func (u *Unsent) scheduleLocked() {
	if !u.ticking && (u.total > u.limitLocked() || u.overdraft != nil) {
		u.ticking = true
		time.AfterFunc(tickInterval, u.tick)
	}
}

func (u *Unsent) tick() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.ticking = false
	if u.overdraftAge++; u.overdraft != nil && u.overdraftAge >= overdraftTicks {
		u.overdraft = nil
		// The next connections in line may be frozen too, so every other turn goes to the last connection.
		if u.fromBack = !u.fromBack; u.fromBack && u.turns.Len() > 0 {
			u.turns.MoveToFront(u.turns.Back())
		}
	}
	u.closeStalledLocked()
	u.settleLocked()
}

// closeStalledLocked closes stalled connections, the largest first, while the limit is exceeded and they hold more than
// half of it. gRPC has no other way to drop a response that it has queued.
func (u *Unsent) closeStalledLocked() {
	var stalled []*account
	var bytes int64
	for _, a := range slices.AppendSeq(slices.Collect(maps.Values(u.accounts)), maps.Values(u.httpAccounts)) {
		if a.countStall() {
			stalled = append(stalled, a)
			bytes += u.share(a)
		}
	}
	slices.SortFunc(stalled, func(a, b *account) int { return cmp.Compare(b.held(), a.held()) })
	limit := u.limitLocked()
	for _, a := range stalled {
		if u.total <= limit || bytes <= limit/2 {
			return
		}
		bytes -= u.share(a)
		u.closeLocked(a)
		go func(held int64) { // both calls can block
			a.conn.Close()
			u.Log.Warn("closed a client connection that does not read its responses, because --unsent-bytes is exceeded",
				"client", a.conn.Address(), "unread_bytes", held)
		}(a.held())
	}
}

// countStall records one tick, and reports whether the connection is stalled.
func (a *account) countStall() bool {
	if a.closed || a.conn == nil {
		return false
	}
	if !a.waitsForClient() {
		a.stalledTicks = 0
		return false
	}
	if delivered := a.conn.Delivered(); delivered != a.delivered {
		a.delivered, a.stalledTicks = delivered, 0
		return false
	}
	a.stalledTicks++
	return a.stalledTicks >= stallTicks
}

// waitsForClient reports whether the connection has responses that only the client can be delaying. The gateway does
// not read the flow-control messages of a connection that is paused.
func (a *account) waitsForClient() bool {
	return a.sending > 0 && !a.conn.Paused()
}

func (a *account) held() int64 { return a.copies * (a.small.bytes + a.large.bytes) }
