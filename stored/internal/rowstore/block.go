package rowstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"sort"

	"github.com/cespare/xxhash/v2"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
)

const (
	// allStamps is above every stamp of a row.
	allStamps = engine.Stamp(math.MaxUint64)
	// blockKeyBytes is the length of all keys of a new block. A block is split at twice that.
	blockKeyBytes = 64 << 10
	// blockRowsMin takes precedence over blockKeyBytes, because each block keeps a key in memory.
	blockRowsMin = 16
	// recordOverheadBytes estimates what a record takes in a segment besides its key and value.
	recordOverheadBytes = 8
)

// entry is one row of the index, whose key is shortened by package longkey. Entries are ordered by key, and the newest version comes first.
type entry struct {
	key   []byte
	stamp engine.Stamp
	seq   uint64 // the address of the record
	size  uint32 // of the value; 0 for a tombstone
}

func compareEntries(a, b entry) int {
	if c := bytes.Compare(a.key, b.key); c != 0 {
		return c
	}
	return cmp.Compare(b.stamp, a.stamp)
}

// recordBytes estimates the size of the entry's record. The value of a user's key contains the key.
func (e *entry) recordBytes() int64 {
	return max(int64(e.size), int64(len(e.key))) + recordOverheadBytes
}

func (e *entry) appendValue(b []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, e.seq), uint64(e.size))
}

func decodeEntry(r engine.Row) (e entry, ok bool) {
	seq, n := binary.Uvarint(r.Value)
	if n <= 0 {
		return e, false
	}
	size, m := binary.Uvarint(r.Value[n:])
	return entry{key: r.Key, stamp: r.Stamp, seq: seq, size: uint32(size)}, m > 0 && n+m == len(r.Value) && size <= math.MaxUint32
}

// hash is the entry's term in a digest. It is part of the data format.
func (e *entry) hash() uint64 {
	var b [28]byte
	binary.LittleEndian.PutUint64(b[:], xxhash.Sum64(e.key))
	binary.LittleEndian.PutUint64(b[8:], uint64(e.stamp))
	binary.LittleEndian.PutUint64(b[16:], e.seq)
	binary.LittleEndian.PutUint32(b[24:], e.size)
	return xxhash.Sum64(b[:])
}

// bound is a place between entries. The versions of key below the stamp, and all greater keys, come
// after it. A bound lies within the versions of a key unless below is allStamps.
type bound struct {
	key   []byte
	below engine.Stamp
}

// before returns the bound before the versions of key that are at or below a stamp.
func before(key []byte, at engine.Stamp) bound { return bound{key, min(at, allStamps-1) + 1} }

func (b bound) withinKey() bool { return b.below != allStamps }

func (b bound) compare(other bound) int {
	if c := bytes.Compare(b.key, other.key); c != 0 {
		return c
	}
	return cmp.Compare(other.below, b.below)
}

// precedes reports whether an entry comes after the bound.
func (b bound) precedes(e *entry) bool {
	c := bytes.Compare(b.key, e.key)
	return c < 0 || c == 0 && e.stamp < b.below
}

// between returns a bound between two consecutive entries. Within a key, the bound has the stamp of
// the earlier entry, so the entries after it know of their next newer version.
func between(a, b *entry) bound {
	if bytes.Equal(a.key, b.key) {
		return bound{bytes.Clone(a.key), a.stamp}
	}
	n := 0
	for n < len(a.key) && a.key[n] == b.key[n] {
		n++
	}
	return bound{bytes.Clone(b.key[:n+1]), allStamps}
}

// sharing returns the bound with the memory of key, if that is the bound's key.
func (b bound) sharing(key []byte) bound {
	if bytes.Equal(b.key, key) {
		b.key = key
	}
	return b
}

// successor returns the smallest key above key.
func successor(key []byte) []byte { return append(key[:len(key):len(key)], 0) }

// summary describes a set of entries, independently of their order.
type summary struct {
	digest                     uint64
	rows, keyBytes, valueBytes int64
}

func (s *summary) add(e *entry) {
	s.merge(summary{digest: e.hash(), rows: 1, keyBytes: int64(len(e.key)), valueBytes: int64(e.size)})
}

func (s *summary) merge(other summary) {
	s.digest += other.digest
	s.rows += other.rows
	s.keyBytes += other.keyBytes
	s.valueBytes += other.valueBytes
}

// exceeds reports whether the entries are more than factor times those of a new block.
func (s *summary) exceeds(blockRows int, factor int64) bool {
	return s.rows > factor*int64(blockRows) || s.rows > factor*blockRowsMin && s.keyBytes > factor*blockKeyBytes
}

// block summarizes the readable entries from its first bound to that of the next block. It is
// immutable: a change replaces the block.
type block struct {
	first bound
	summary
	// floors determine which rows of the engine are obsolete.
	floors floors
	// changed is at least the stamp of every entry, and of first if that lies within a key.
	changed engine.Stamp
	// end is above the sequence numbers of the entries. Later rows of the engine are not part of the block.
	end    uint64
	lookup *lookup
}

// obsolescence finds the obsolete versions among the consecutive entries of a block.
type obsolescence struct {
	floors floors
	// hidden is the key whose remaining versions are obsolete.
	hidden []byte
}

func (b *block) obsolescenceAt(f floors) obsolescence {
	if b.first.below <= f.of(b.first.key) {
		return obsolescence{f, b.first.key}
	}
	return obsolescence{floors: f}
}

// obsolete must be called for all entries in order.
func (o *obsolescence) obsolete(e *entry) bool {
	if o.hidden != nil && bytes.Equal(e.key, o.hidden) {
		return true
	}
	floor := o.floors.of(e.key)
	if e.stamp > floor {
		return false
	}
	o.hidden = e.key
	return e.size == 0 && e.stamp < floor
}

// view is an immutable state of the index.
type view struct {
	blocks  []*block // ordered, and never empty
	summary          // of all blocks
	// indexed is the sequence number up to which records are in the blocks. The later ones are in
	// the buffers, of which the newest comes first.
	indexed uint64
	buffers []*buffer
	// later is a lower bound of the stamps of the records from indexed on.
	later engine.Stamp
	// head is the length up to which the index holds keys unchanged. Only a rebuild changes it.
	head longkey.Head
}

func emptyView() *view {
	return &view{head: longkey.NewHead, blocks: []*block{{first: bound{[]byte{}, allStamps}, lookup: &lookup{}}}}
}

// find returns the number of the block that holds the entries directly after a bound.
func (v *view) find(b bound) int {
	return sort.Search(len(v.blocks), func(i int) bool { return v.blocks[i].first.compare(b) > 0 }) - 1
}

// limit returns the end of block i, or nil for the last block.
func (v *view) limit(i int) *bound {
	if i+1 == len(v.blocks) {
		return nil
	}
	return &v.blocks[i+1].first
}

func (v *view) setBlocks(blocks []*block) {
	v.blocks, v.summary = blocks, summary{}
	for _, b := range blocks {
		v.merge(b.summary)
	}
}

// publish replaces the view with a changed copy.
func (s *Store) publish(change func(*view)) {
	s.viewMu.Lock()
	defer s.viewMu.Unlock()
	v := *s.view.Load()
	change(&v)
	s.view.Store(&v)
}
