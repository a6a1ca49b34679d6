package writebehind

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// rowsPerWord of a filter: about one key in a hundred that a run has not passes it.
const rowsPerWord = 4

// run is the tombstones of one commit, all at stamps above those of earlier runs. It holds next
// to no pointers for the garbage collector to follow, and is sorted only when somebody needs it,
// which as a rule is after the burst.
type run struct {
	after engine.Position // the commit before
	due   time.Time

	keys            []byte // one after the other
	rows            []tombstone
	sort            sync.Once
	lowest, highest []byte // keys
	newest          engine.Stamp
	// filter has three bits of one word set for each key (Putze, Sanders and Singler, Cache-, Hash-
	// and Space-Efficient Bloom Filters, 2007).
	filter []uint64
}

type tombstone struct {
	from, to uint32 // in keys
	stamp    engine.Stamp
}

// newRun has room for so many rows and bytes of keys.
func newRun(after engine.Position, due time.Time, rows, keyBytes int) *run {
	return &run{
		after: after, due: due,
		keys: make([]byte, 0, keyBytes), rows: make([]tombstone, 0, rows), filter: make([]uint64, 1+rows/rowsPerWord),
	}
}

// add is for the one who makes the run, before anybody else has it.
func (r *run) add(key []byte, stamp engine.Stamp) {
	t := tombstone{uint32(len(r.keys)), uint32(len(r.keys) + len(key)), stamp}
	r.keys = append(r.keys, key...)
	if len(r.rows) == 0 || bytes.Compare(key, r.lowest) < 0 {
		r.lowest = r.key(t)
	}
	if bytes.Compare(key, r.highest) > 0 {
		r.highest = r.key(t)
	}
	r.rows, r.newest = append(r.rows, t), max(r.newest, stamp)
	word, bits := r.bits(hashOf(key))
	*word |= bits
}

func (r *run) key(t tombstone) []byte { return r.keys[t.from:t.to:t.to] }

func hashOf(key []byte) uint64 { return xxhash.Sum64(key) }

func (r *run) bits(hash uint64) (word *uint64, bits uint64) {
	return &r.filter[hash>>32*uint64(len(r.filter))>>32], 1<<(hash&63) | 1<<(hash>>6&63) | 1<<(hash>>12&63)
}

// mayPrecede tells whether a row is not newer than all of the run.
func (r *run) mayPrecede(row engine.Row) bool { return row.Stamp <= r.newest }

// sorted returns the rows by key, the newest of a key first.
func (r *run) sorted() []tombstone {
	r.sort.Do(func() {
		slices.SortFunc(r.rows, func(a, b tombstone) int {
			return cmp.Or(bytes.Compare(r.key(a), r.key(b)), cmp.Compare(b.stamp, a.stamp))
		})
	})
	return r.rows
}

// below is how many rows have a lower key.
func (r *run) below(key []byte) int {
	rows := r.sorted()
	return sort.Search(len(rows), func(i int) bool { return bytes.Compare(r.key(rows[i]), key) >= 0 })
}

// find returns the stamp of a key's newest tombstone at or below at.
func (r *run) find(key []byte, hash uint64, at engine.Stamp) (engine.Stamp, bool) {
	if word, bits := r.bits(hash); *word&bits != bits {
		return 0, false
	}
	for _, t := range r.sorted()[r.below(key):] {
		if !bytes.Equal(r.key(t), key) {
			break
		}
		if t.stamp <= at {
			return t.stamp, true
		}
	}
	return 0, false
}

// within returns the sorted rows of [lower, upper); a nil upper is no bound.
func (r *run) within(lower, upper []byte) []tombstone {
	if upper != nil && bytes.Compare(upper, r.lowest) <= 0 || bytes.Compare(lower, r.highest) > 0 {
		return nil
	}
	rows := r.sorted()
	if upper != nil {
		rows = rows[:r.below(upper)]
	}
	return rows[min(r.below(lower), len(rows)):]
}
