package rowstore

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/services/lib/invariant"
)

const (
	// entryOverheadBytes is the memory that a buffered entry takes besides its key.
	entryOverheadBytes = 88
	// tombstoneDiscount lets a buffer hold that many times more tombstones than other entries. A mass
	// expiry of leases then ends before the engine takes CPU time for its rows.
	tombstoneDiscount = 8
	// discountKeyBytesMax is the longest key whose tombstone gets the discount.
	discountKeyBytesMax = 1 << 10
)

// buffer holds the entries that the engine does not have yet. One goroutine adds to it, and any
// goroutine reads it.
//
// Adding only appends to a list. Readers bring a hash table or a tree up to date when they need one,
// so a store that serves its reads from the keyspace pays for neither.
type buffer struct {
	seed  maphash.Seed
	bytes atomic.Int64 // with the discount
	// recordBytes estimates what the records of the entries take in the segments.
	recordBytes atomic.Int64
	// memory is bytes without the discount, and putBytes is bytes without the tombstones. Only the goroutine
	// that adds uses them.
	memory, putBytes int64

	mu      sync.Mutex
	entries []entry // in the order of their arrival; an element never changes

	hashed struct {
		sync.Mutex
		newest map[uint64]int // by the hash of the key
		n      int            // entries that it covers
	}
	ordered struct {
		sync.Mutex
		tree *btree.BTreeG[entry] // has its own lock
		n    int
	}
}

func newBuffer(seed maphash.Seed) *buffer {
	b := &buffer{seed: seed}
	b.hashed.newest = make(map[uint64]int)
	b.ordered.tree = btree.NewBTreeG(func(a, b entry) bool { return compareEntries(a, b) < 0 })
	return b
}

// add appends an entry and counts its size. The buffer keeps the entry's key.
func (b *buffer) add(e entry) {
	bytes := int64(len(e.key)) + entryOverheadBytes
	if b.memory += bytes; e.size == 0 && len(e.key) <= discountKeyBytesMax {
		bytes /= tombstoneDiscount
	}
	if b.bytes.Add(bytes); e.size > 0 {
		b.putBytes += bytes
	}
	b.recordBytes.Add(e.recordBytes())
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == cap(b.entries) { // append would grow a long list in small steps
		b.entries = slices.Grow(b.entries, len(b.entries))
	}
	b.entries = append(b.entries, e)
}

// all returns the entries that were added so far.
func (b *buffer) all() []entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.entries
}

// newest returns the last entry whose key has a hash, or nil.
func (b *buffer) newest(hash uint64) *entry {
	h := &b.hashed
	h.Lock()
	defer h.Unlock()
	entries := b.all()
	for ; h.n < len(entries); h.n++ {
		h.newest[maphash.Bytes(b.seed, entries[h.n].key)] = h.n
	}
	if i, ok := h.newest[hash]; ok {
		return &entries[i]
	}
	return nil
}

// ascend calls each with the entries after a bound, in order, until it returns false.
func (b *buffer) ascend(from bound, each func(entry) bool) {
	o := &b.ordered
	o.Lock()
	for entries := b.all(); o.n < len(entries); o.n++ {
		o.tree.Set(entries[o.n])
	}
	o.Unlock()
	if from.below == 0 {
		from = bound{successor(from.key), allStamps}
	}
	o.tree.Ascend(entry{key: from.key, stamp: from.below - 1}, each)
}

// first returns the first entry after a bound.
func (b *buffer) first(from bound) (found entry, ok bool) {
	b.ascend(from, func(e entry) bool {
		found, ok = e, true
		return false
	})
	return found, ok
}

// sorted returns a copy of all entries, in order.
func (b *buffer) sorted() []entry {
	all := slices.Clone(b.all())
	slices.SortFunc(all, func(a, b entry) int {
		if c := compareEntries(a, b); c != 0 {
			return c
		}
		return cmp.Compare(b.seq, a.seq)
	})
	// The engine would keep one row of a version that was appended twice, so the digest must too.
	distinct := slices.CompactFunc(all, func(a, b entry) bool { return a.stamp == b.stamp && compareEntries(a, b) == 0 })
	invariant.Check(len(distinct) == len(all), "a version was appended twice")
	return distinct
}
