package keyspace

import (
	"sync/atomic"
	"unsafe"
)

// entryBytes is what a key costs beside its own bytes and its value's: the
// entry 88, its hash and its place in order the rest (measured at 1,000,000).
const entryBytes = 116

// entry is a key that exists (version > 0) or that is remembered to have gone
// (version 0; mod says when). Its number stays the same, so that overwriting
// touches neither the hashes nor the order. Guarded by the Keyspace's lock, but
// for used.
type entry struct {
	key, value string // immutable bytes, shared with readers
	place      place  // of the value, if the keyspace has a value cache
	create     int64
	mod        int64
	version    int64
	lease      int64
	id, next   id          // its own number, and that of the next in its chain of the table
	used       atomic.Bool // since it was last considered for eviction
}

func (e *entry) exists() bool { return e.version != 0 }

// item returns the content of an entry.
func (s *state) item(e *entry) Item {
	it := Item{Key: view(e.key), Value: view(e.value), Create: e.create, Mod: e.mod, Version: e.version, Lease: e.lease}
	if s.values != nil {
		value, cached := s.values.get(e.place)
		it.Value, it.ValueOmitted = value, !cached
	}
	return it
}

// set overwrites all fields of an entry except the key, and counts the change of its size.
func (s *state) set(e *entry, it *Item) {
	if s.values != nil {
		e.place = s.values.replace(e.place, it.Value)
	} else {
		s.bytes += int64(len(it.Value) - len(e.value))
		e.value = text(it.Value)
	}
	e.create, e.mod, e.version, e.lease = it.Create, it.Mod, it.Version, it.Lease
}

// cost returns an entry's share of the budget.
func (s *state) cost(e *entry) int64 {
	if s.values != nil {
		return entryBytes + int64(len(e.key))
	}
	return Cost(len(e.key), len(e.value))
}

// Cost is how many bytes of the budget a key and a value of these lengths take. The key counts
// twice, since a value comes in the bytes of the key-value that it was encoded in.
func Cost(key, value int) int64 { return entryBytes + int64(2*key+value) }

// text and view pass between the two forms of the same immutable bytes: a
// string is 8 bytes smaller in each entry.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

func view(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// bound is the upper end of a range, or none.
type bound struct {
	key string
	set bool
}

func upper(hi []byte) bound { return bound{text(hi), hi != nil} }

// above tells whether key is at or above the bound.
func (b bound) above(key string) bool { return b.set && key >= b.key }
