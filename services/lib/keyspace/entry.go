package keyspace

import (
	"sync/atomic"
	"unsafe"
)

const (
	// entryBytes is the memory of a key besides its own bytes and its value: the entry, its hash and its slot in the order.
	entryBytes = 84
	// heldValueBytes is the memory of a value besides its bytes, in a keyspace without a value cache.
	heldValueBytes = 16
)

// entry is an existing key (version > 0), or a deleted one (version 0) with the revision of its delete in mod.
// It has no pointers. Its number never changes, so an overwrite changes neither the hashes nor the order.
// The Keyspace's lock guards all fields except used.
type entry struct {
	place   place // of the value, if the keyspace has a value cache
	create  int64
	mod     int64
	version int64
	lease   int64
	// keyOffset and keyLength locate the key in the entry's slab.
	keyOffset, keyLength uint32
	id, next             id          // its own number, and that of the next in its chain of the table
	holders              uint32      // the table, and each recent change of the key
	used                 atomic.Bool // since it was last considered for eviction
}

func (e *entry) exists() bool { return e.version != 0 }

// item returns the content of an entry. It copies a short key and a cached value, with one allocation.
func (s *state) item(e *entry) Item {
	slab := s.items.slabOf(e)
	it := Item{Key: view(slab.key(e)), Value: view(slab.value(e)), Create: e.create, Mod: e.mod, Version: e.version, Lease: e.lease}
	var key, value []byte
	if len(it.Key) <= packedKeyBytesMax {
		key = it.Key
	}
	if s.values != nil {
		var cached bool
		value, cached = s.values.get(e.place)
		it.ValueOmitted = !cached
		it.OmittedBytes = uint32(e.place.length()) - uint32(len(value))
	}
	both := append(append(make([]byte, 0, len(key)+len(value)), key...), value...)
	if len(key) > 0 {
		it.Key = both[:len(key):len(key)]
	}
	if len(value) > 0 {
		it.Value = both[len(key):]
	}
	return it
}

// set overwrites all fields of an entry except the key, and counts the change of its size.
func (s *state) set(e *entry, it *Item) {
	if s.values != nil {
		e.place = s.values.replace(e.place, it.Value)
	} else {
		slab := s.items.slabOf(e)
		s.bytes += int64(len(it.Value) - len(slab.value(e)))
		slab.setValue(e, text(it.Value))
	}
	e.create, e.mod, e.version, e.lease = it.Create, it.Mod, it.Version, it.Lease
}

// cost returns an entry's share of the budget.
func (s *state) cost(e *entry) int64 {
	slab := s.items.slabOf(e)
	if s.values != nil {
		return entryBytes + int64(len(slab.key(e)))
	}
	return Cost(len(slab.key(e)), len(slab.value(e)))
}

// Cost returns the share of the budget that a key and a value of these lengths take. The key counts
// twice, because the memory of a value is an encoded key-value.
func Cost(key, value int) int64 { return entryBytes + heldValueBytes + int64(2*key+value) }

// text and view convert immutable bytes without a copy.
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
