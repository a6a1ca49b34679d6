package rowstore

import (
	"github.com/tidwall/btree"
)

// entryOverheadBytes is the memory that a buffered entry takes besides its key.
const entryOverheadBytes = 88

// buffer holds the entries that the engine does not have yet. One goroutine adds to it, and any
// goroutine reads it.
type buffer struct {
	entries *btree.BTreeG[entry]
	bytes   int64          // owned by the goroutine that adds
	hint    btree.PathHint // likewise
}

func newBuffer() *buffer {
	return &buffer{entries: btree.NewBTreeGOptions(func(a, b entry) bool { return compareEntries(a, b) < 0 }, btree.Options{Degree: 16})}
}

func (b *buffer) len() int { return b.entries.Len() }

// add keeps the entry's key. It reports whether the buffer had that version already.
func (b *buffer) add(e entry) (duplicate bool) {
	_, duplicate = b.entries.SetHint(e, &b.hint)
	b.bytes += int64(len(e.key)) + entryOverheadBytes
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
