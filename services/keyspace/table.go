package keyspace

import "hash/maphash"

const (
	// slabEntries fill eleven of the allocator's pages.
	slabEntries = 1024
	// entriesMax leaves room in a slot for as many again, which may be pinned.
	entriesMax = 1 << 30
)

// id is the number of an entry in its table; 0 is none.
type id uint32

// table has the entries, by number and by key. Whatever holds many of them holds numbers: the
// garbage collector follows each pointer, at the price of a cache miss, while requests wait for
// a core. Slabs are used again and never given back.
type table struct {
	slabs []*[slabEntries]entry
	last  id // that was ever used
	free  id // the first of a chain
	seed  maphash.Seed
	heads map[uint32]id // of the chains of keys with the same hash
}

func newTable() *table { return &table{seed: maphash.MakeSeed(), heads: make(map[uint32]id)} }

func (t *table) at(i id) *entry { return &t.slabs[i/slabEntries][i%slabEntries] }

func (t *table) hash(key string) uint32 { return uint32(maphash.String(t.seed, key)) }

// find returns the entry of a key, or nil.
func (t *table) find(key string) *entry {
	for i := t.heads[t.hash(key)]; i != 0; i = t.at(i).next {
		if e := t.at(i); e.key == key {
			return e
		}
	}
	return nil
}

// add returns an empty entry for a key that has none.
func (t *table) add(key string) *entry {
	i := t.free
	if i != 0 {
		t.free = t.at(i).next
	} else {
		t.last++
		if i = t.last; int(i/slabEntries) == len(t.slabs) {
			t.slabs = append(t.slabs, new([slabEntries]entry))
		}
	}
	e, hash := t.at(i), t.hash(key)
	e.key, e.id, e.next = key, i, t.heads[hash]
	t.heads[hash] = i
	return e
}

// remove frees an entry for another key. Nobody may hold it or its number any longer.
func (t *table) remove(e *entry) {
	hash := t.hash(e.key)
	switch head := t.heads[hash]; {
	case head != e.id:
		before := t.at(head)
		for before.next != e.id {
			before = t.at(before.next)
		}
		before.next = e.next
	case e.next != 0:
		t.heads[hash] = e.next
	default:
		delete(t.heads, hash)
	}
	freed := e.id
	*e = entry{next: t.free}
	t.free = freed
}
