package cluster

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Daemon is a kind of server of which each member has one.
type Daemon int

// The daemons between which a client fails over.
const (
	Stored Daemon = iota
	Leased
	Consensusd
)

// A penalty lasts for penaltyMin. It doubles, up to penaltyMax, if the previous one ended less than penaltyMax ago.
const (
	penaltyMin = 2 * time.Second
	penaltyMax = 16 * time.Second
)

// Penalties remembers the servers that have recently failed a request, or were overtaken by another server. The zero
// value is ready for use, and the methods are safe for concurrent use.
type Penalties struct {
	mu  sync.Mutex // held by writers
	all atomic.Pointer[map[server]penalty]
}

type server struct {
	daemon Daemon
	member uint64
}

type penalty struct {
	until  time.Time
	length time.Duration
}

// Add gives a server a penalty, unless it has one.
func (p *Penalties) Add(daemon Daemon, member uint64) {
	if p.Has(daemon, member) {
		return
	}
	p.change(func(all map[server]penalty) {
		now, s := time.Now(), server{daemon, member}
		maps.DeleteFunc(all, func(_ server, old penalty) bool { return now.Sub(old.until) > penaltyMax })
		if old := all[s]; !now.Before(old.until) {
			length := min(max(2*old.length, penaltyMin), penaltyMax)
			all[s] = penalty{now.Add(length), length}
		}
	})
}

// Has reports whether a server has a penalty now.
func (p *Penalties) Has(daemon Daemon, member uint64) bool {
	all := p.all.Load()
	if all == nil {
		return false
	}
	found, ok := (*all)[server{daemon, member}]
	return ok && time.Now().Before(found.until)
}

func (p *Penalties) forgive(daemon Daemon, member uint64) {
	p.change(func(all map[server]penalty) { delete(all, server{daemon, member}) })
}

func (p *Penalties) forgiveAll() {
	p.change(func(all map[server]penalty) { clear(all) })
}

// change replaces the map with an edited copy, so that readers need no lock.
func (p *Penalties) change(edit func(map[server]penalty)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(map[server]penalty)
	if old := p.all.Load(); old != nil {
		maps.Copy(all, *old)
	}
	edit(all)
	p.all.Store(&all)
}

// Order returns the members in the order in which their daemons are asked: the preferred member, the leader, the other
// voters and the learners. Servers with a penalty follow in the same order. Ejected stores are left out.
func (p *Penalties) Order(v View, daemon Daemon, prefer uint64) (order []uint64) {
	const learner, penalized = 3, 4
	ranks := make(map[uint64]int, len(v.Members))
	for _, m := range v.Members {
		if daemon == Stored && m.StoreEjected {
			continue
		}
		rank := 2
		switch {
		case m.Id == prefer:
			rank = 0
		case m.Id == v.Leader:
			rank = 1
		case m.Learner:
			rank = learner
		}
		if p.Has(daemon, m.Id) {
			rank += penalized
		}
		order, ranks[m.Id] = append(order, m.Id), rank
	}
	slices.SortStableFunc(order, func(a, b uint64) int { return cmp.Compare(ranks[a], ranks[b]) })
	return order
}

// First returns the first member of Order, or 0 if there is none. It does not allocate if the preferred server is well.
func (p *Penalties) First(v View, daemon Daemon, prefer uint64) uint64 {
	prefer = cmp.Or(prefer, v.Leader)
	if m, known := v.Member(prefer); known && (daemon != Stored || !m.StoreEjected) && !p.Has(daemon, prefer) {
		return prefer
	}
	if order := p.Order(v, daemon, prefer); len(order) > 0 {
		return order[0]
	}
	return 0
}

// Penalties returns the penalties that all users of the Directory share. A new leader or relay ends them all, and a
// store's penalty also ends when its heartbeats show that it has recovered.
func (d *Directory) Penalties() *Penalties { return &d.penalties }
