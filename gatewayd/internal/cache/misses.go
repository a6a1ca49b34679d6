package cache

import (
	"hash/maphash"
	"math/rand/v2"
	"sync/atomic"
)

const (
	// cacheBytesPerMiss sizes the table of misses, which then remembers about as many keys as the cache can hold.
	cacheBytesPerMiss = 512
	// A slot has a moment in its low bits, and a part of the span's hash in the others.
	momentBits = 40
	slotBytes  = 8
)

// misses remembers when reads have last missed some spans. Spans may displace each other, which delays a load.
type misses struct {
	seed  maphash.Seed
	slots []atomic.Uint64
}

func newMisses(cacheBytes int64) *misses {
	return &misses{seed: maphash.MakeSeed(), slots: make([]atomic.Uint64, max(1, cacheBytes/cacheBytesPerMiss))}
}

func (m *misses) bytes() int64 { return slotBytes * int64(len(m.slots)) }

func (m *misses) slot(s span) (slot *atomic.Uint64, tag uint64) {
	hash := maphash.Comparable(m.seed, s)
	return &m.slots[hash%uint64(len(m.slots))], hash >> momentBits << momentBits
}

// last returns the moment that was last set for a span, or 0.
func (m *misses) last(s span) moment {
	slot, tag := m.slot(s)
	at := slot.Load() ^ tag
	if at>>momentBits != 0 {
		return 0
	}
	return moment(at)
}

// setFirst records a first miss. It displaces another span only half of the time, because two spans that are read in turns
// would otherwise never have a second miss.
func (m *misses) setFirst(s span, at moment) {
	slot, _ := m.slot(s)
	if slot.Load() == 0 || rand.IntN(2) == 0 {
		m.set(s, at)
	}
}

// set records a miss. A moment in the future suspends the loads of the span until then.
func (m *misses) set(s span, at moment) {
	slot, tag := m.slot(s)
	slot.Store(tag | uint64(at))
}
