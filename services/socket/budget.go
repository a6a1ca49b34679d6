package socket

import (
	"container/list"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

const (
	// reserveMax caps the descriptors that are kept free for new files and outgoing connections.
	reserveMax = 2048
	// connectionsMin is the lowest limit of a kind, so that a process that is short of descriptors stays reachable.
	connectionsMin = 8
	// measureInterval is how often the open descriptors are counted.
	measureInterval = time.Second
)

// weights divide the descriptors for connections among the kinds that the process listens for.
var weights = [kinds]int{Client: 12, Peer: 3, Metrics: 1}

// process is the budget of this process. It is global because the descriptor limit is.
var process budget

// budget keeps accepted connections from using the descriptors that the Raft log and the store need.
//
// The descriptors that the process does not use for anything but accepted connections are spare. Half of the
// spare descriptors, at most reserveMax, are kept free. The rest is divided among the kinds of listeners, so
// that connections of one kind cannot lock out another kind.
//
// The log and the store open more files as the data grows, which lowers the limits. If half of the reserve is
// used up that way, the newest connections above the limits are closed.
type budget struct {
	mu    sync.Mutex
	spare int
	pools [kinds]pool
	timer *time.Timer // runs measure; nil while the process has no listener
}

// pool holds the accepted connections of one kind.
type pool struct {
	listeners int
	conns     list.List // of *accepted, oldest first
	refused   uint64
}

func (b *budget) addListener(kind Kind) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pools[kind].listeners++
	if b.timer == nil {
		b.countSpareLocked()
		b.timer = time.AfterFunc(measureInterval, b.measure)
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

// update counts the descriptors, schedules the next count and returns the connections to close.
func (b *budget) update() (excess []*accepted) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.weightLocked() == 0 {
		b.timer = nil
		return nil
	}
	b.timer.Reset(clock.UntilNext(measureInterval))
	b.countSpareLocked()
	if free := b.spare - b.connsLocked(); free >= b.reserveLocked()/2 {
		return nil
	}
	for kind := range Kind(kinds) {
		p := &b.pools[kind]
		e := p.conns.Back()
		for range p.conns.Len() - b.limitLocked(kind) {
			excess = append(excess, e.Value.(*accepted))
			p.refused++
			e = e.Prev()
		}
	}
	return excess
}

func (b *budget) countSpareLocked() {
	own := max(0, openDescriptors()-b.connsLocked())
	b.spare = max(0, descriptorLimit()-own)
}

func (b *budget) reserveLocked() int { return min(b.spare/2, reserveMax) }

func (b *budget) limitLocked(kind Kind) int {
	weight := b.weightLocked()
	if b.pools[kind].listeners == 0 {
		weight += weights[kind] // its connections outlive its listeners
	}
	return max(connectionsMin, (b.spare-b.reserveLocked())/weight*weights[kind])
}

// weightLocked sums the weights of the kinds that have a listener.
func (b *budget) weightLocked() (sum int) {
	for kind := range b.pools {
		if b.pools[kind].listeners > 0 {
			sum += weights[kind]
		}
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
}

// Usages returns the usage of every kind that the process has a listener for.
func Usages() []Usage {
	process.mu.Lock()
	defer process.mu.Unlock()
	var all []Usage
	for kind := range Kind(kinds) {
		if p := &process.pools[kind]; p.listeners > 0 {
			all = append(all, Usage{Kind: kind, Open: p.conns.Len(), Limit: process.limitLocked(kind), Refused: p.refused})
		}
	}
	return all
}
