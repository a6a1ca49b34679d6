package socket

import (
	"container/list"
	"errors"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// reserveMin and reserveMax bound the descriptors that are kept free for new files and outgoing connections.
	reserveMin, reserveMax = 64, 2048
	// measureInterval is the longest time between two counts of the open descriptors, and measureIntervalMin the shortest.
	measureInterval, measureIntervalMin = time.Second, 10 * time.Millisecond
	// descriptorTime is the assumed minimum time in which the number of open files grows by one.
	descriptorTime = 500 * time.Microsecond
	// peakHold is how long the descriptors of closed files stay unavailable to new connections.
	peakHold = 30 * time.Second
)

// guarantees are the connections that the other kinds cannot take from a kind: the available descriptors
// divided by divisor, but no fewer than least. A process that is short of descriptors thus stays reachable.
var guarantees = [kinds]struct{ divisor, least int }{Client: {2, 8}, Peer: {32, 16}, Metrics: {128, 8}}

// process is the budget of this process. It is global because the descriptor limit is.
var process budget

// budget keeps accepted connections from using the descriptors that the Raft log and the store need.
//
// The descriptors that the process does not use for anything but accepted connections are spare. A reserve of them
// is kept free, and the rest is available for connections. Each kind of listener has a guaranteed part, so that
// connections of one kind cannot lock out another kind. The remainder goes to the kind that asks first.
//
// The log and the store open more files as the data grows, which lowers the limits. If a quarter of the reserve
// is used up that way, the newest connections above the limits are closed. The fewer descriptors are free, the
// more often they are counted.
//
// A store that reopens its files needs all their descriptors at once, sooner than a count could react. So new
// connections get the descriptors of closed files only after peakHold.
type budget struct {
	mu sync.Mutex
	// own, spare and free are the results of the last count. own excludes the accepted connections.
	own, spare, free int
	pools            [kinds]pool
	timer            *time.Timer // runs measure; nil while the process has no listener

	// peak is the highest recent value of own, and peakAt is when it was counted.
	peak   int
	peakAt time.Time
}

// pool holds the accepted connections of one kind.
type pool struct {
	listeners int
	conns     list.List // of *accepted, oldest first
	refused   uint64
	// refusal is why a connection was last turned away, at refusedAt.
	refusal   error
	refusedAt time.Time
}

var errLimit = errors.New("the connection limit is reached, which follows from the limit of open files")

// noteRefusal records why a listener has turned away a connection.
func (b *budget) noteRefusal(kind Kind, cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pools[kind].refusal = cause
	b.pools[kind].refusedAt = time.Now()
}

func (b *budget) addListener(kind Kind) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pools[kind].listeners++
	if b.timer == nil {
		b.timer = time.AfterFunc(measureInterval, b.measure)
		b.countLocked()
	}
}

func (b *budget) removeListener(kind Kind) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pools[kind].listeners--
}

// admit counts a new connection unless the limit of its kind is reached. warn is true if the listener has not
// reported a refusal within warningInterval.
func (b *budget) admit(a *accepted) (ok bool, limit int, warn bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.timer != nil && b.spare-b.connsLocked() < b.free*3/4 {
		b.countLocked() // new connections have used up the margin on which the time of the next count was based
	}
	l := a.listener
	p, limit := &b.pools[l.kind], b.limitLocked(l.kind)
	if p.conns.Len() < limit {
		a.element = p.conns.PushBack(a)
		l.open++
		return true, limit, false
	}
	p.refused++
	if warn = time.Since(l.warned) >= warningInterval; warn {
		l.warned = time.Now()
	}
	return false, limit, warn
}

// release stops counting a connection. It may be called more than once.
func (b *budget) release(a *accepted) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseLocked(a)
}

func (b *budget) releaseLocked(a *accepted) {
	if a.element != nil {
		b.pools[a.listener.kind].conns.Remove(a.element)
		a.element = nil
		a.listener.open--
	}
}

// measure updates the limits and closes connections if the reserve is running out.
func (b *budget) measure() {
	excess := b.update()
	if len(excess) > 0 {
		excess[0].listener.log.Warn("running out of file descriptors; closing the newest connections (raise the limit of open files)",
			"connections", len(excess))
	}
	for _, a := range excess {
		a.Close()
	}
}

// update counts the descriptors, and releases and returns the connections to close. Clients yield first.
func (b *budget) update() (excess []*accepted) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.timer == nil {
		return nil
	}
	if b.listenersLocked() == 0 {
		b.timer.Stop()
		b.timer = nil
		return nil
	}
	b.countLocked()
	if b.free >= b.reserveLocked()*3/4 {
		return nil
	}
	for kind := range Kind(kinds) {
		p := &b.pools[kind]
		for range p.conns.Len() - b.limitLocked(kind) {
			newest := p.conns.Back().Value.(*accepted)
			b.releaseLocked(newest)
			excess = append(excess, newest)
			p.refused++
		}
	}
	return excess
}

// countLocked counts the descriptors. It schedules the next count for a time before files can take the free ones.
func (b *budget) countLocked() {
	conns := b.connsLocked()
	b.own = max(0, openDescriptors()-conns)
	if b.own >= b.peak || time.Since(b.peakAt) >= peakHold {
		b.peak, b.peakAt = b.own, time.Now()
	}
	b.spare = max(0, descriptorLimit()-b.own)
	b.free = max(0, b.spare-conns)
	margin := max(time.Duration(b.free)*descriptorTime, measureIntervalMin)
	if conns == 0 {
		margin = measureInterval // there is nothing to close
	}
	b.timer.Reset(min(margin, clock.UntilNext(measureInterval)))
}

// reserveLocked returns the number of descriptors to keep free. It grows with the number of open files, because
// a compaction writes new files before it removes the old ones.
func (b *budget) reserveLocked() int {
	reserve := max(reserveMin, b.spare/16) + b.own/4
	return min(reserve, b.spare/2, reserveMax)
}

// limitLocked returns the number of connections that a kind may have beside those of the other kinds.
func (b *budget) limitLocked(kind Kind) int {
	available := b.spare - b.reserveLocked() - (b.peak - b.own)
	guaranteed := func(k Kind) int { return max(available/guarantees[k].divisor, guarantees[k].least) }
	limit := available
	for other := range Kind(kinds) {
		if other == kind {
			continue
		}
		taken := b.pools[other].conns.Len()
		if b.pools[other].listeners > 0 {
			taken = max(taken, guaranteed(other))
		}
		limit -= taken
	}
	return max(limit, guaranteed(kind))
}

func (b *budget) listenersLocked() (sum int) {
	for kind := range b.pools {
		sum += b.pools[kind].listeners
	}
	return sum
}

func (b *budget) connsLocked() (sum int) {
	for kind := range b.pools {
		sum += b.pools[kind].conns.Len()
	}
	return sum
}

// Usage describes the accepted connections of one kind in this process.
type Usage struct {
	Kind        Kind
	Open, Limit int
	// Refused counts the connections that were refused or closed because of the limit.
	Refused uint64
	// Refusal is why a new connection was last refused or could not be accepted, at RefusedAt.
	Refusal   error
	RefusedAt time.Time
}

// Usages returns the usage of every kind that the process has a listener for.
func Usages() []Usage {
	process.mu.Lock()
	defer process.mu.Unlock()
	var all []Usage
	for kind := range Kind(kinds) {
		if p := &process.pools[kind]; p.listeners > 0 {
			all = append(all, Usage{Kind: kind, Open: p.conns.Len(), Limit: process.limitLocked(kind), Refused: p.refused, Refusal: p.refusal, RefusedAt: p.refusedAt})
		}
	}
	return all
}
