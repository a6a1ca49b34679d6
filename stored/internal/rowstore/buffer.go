package rowstore

import (
	"sync/atomic"

	"github.com/tidwall/btree"
)

const (
	// entryOverheadBytes is the memory that a buffered entry takes besides its key.
	entryOverheadBytes = 88
	// tombstoneDiscount lets a buffer hold that many times more tombstones than other entries. A mass
	// expiry of leases then ends before the engine takes CPU time for its rows.
	tombstoneDiscount = 8
)

// buffer holds the entries that the engine does not have yet. One goroutine adds to it, and any
// goroutine reads it.
type buffer struct {
	entries *btree.BTreeG[entry]
	bytes   atomic.Int64   // with the discount
	hint    btree.PathHint // owned by the goroutine that adds
}

func newBuffer() *buffer {
	return &buffer{entries: btree.NewBTreeGOptions(func(a, b entry) bool { return compareEntries(a, b) < 0 }, btree.Options{Degree: 16})}
}

func (b *buffer) len() int { return b.entries.Len() }

// add keeps the entry's key. It reports whether the buffer had that version already.
func (b *buffer) add(e entry) (duplicate bool) {
	_, duplicate = b.entries.SetHint(e, &b.hint)
	bytes := int64(len(e.key)) + entryOverheadBytes
	if e.size == 0 {
		bytes /= tombstoneDiscount
	}
	b.bytes.Add(bytes)
	return duplicate
}

// ascend calls each with the entries after a bound, until it returns false.
func (b *buffer) ascend(from bound, each func(entry) bool) {
	if from.below == 0 {
		from = bound{successor(from.key), allStamps}
	}
	b.entries.Ascend(entry{key: from.key, stamp: from.below - 1}, each)
}

// first returns the first entry after a bound.
func (b *buffer) first(from bound) (found entry, ok bool) {
	b.ascend(from, func(e entry) bool {
		found, ok = e, true
		return false
	})
	return found, ok
}
