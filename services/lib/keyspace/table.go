package keyspace

import "hash/maphash"

// entriesMax leaves room in a slot for as many again, which may be pinned.
const entriesMax = 1 << 30

// id is the number of an entry in its table; 0 is none.
type id uint32

// table has the entries, by number and by key. Free entries are reused, and slabs are never freed.
type table struct {
	slabs []*slab
	last  id // that was ever used
	free  id // the first of a chain
	seed  maphash.Seed
	heads map[uint32]id // of the chains of keys with the same hash
}

func newTable() *table { return &table{seed: maphash.MakeSeed(), heads: make(map[uint32]id)} }

func (t *table) at(i id) *entry { return &t.slabs[i/slabEntries].entries[i%slabEntries] }

func (t *table) slabOf(e *entry) *slab { return t.slabs[e.id/slabEntries] }

// key returns the key of an entry. See slab.key.
func (t *table) key(e *entry) string { return t.slabOf(e).key(e) }

func (t *table) hash(key string) uint32 { return uint32(maphash.String(t.seed, key)) }

// find returns the entry of a key, or nil.
func (t *table) find(key string) *entry {
	for i := t.heads[t.hash(key)]; i != 0; i = t.at(i).next {
		if e := t.at(i); t.key(e) == key {
			return e
		}
	}
	return nil
}

// add returns an empty entry for a key that has none. It copies the key.
func (t *table) add(key []byte) *entry {
	i := t.free
	if i != 0 {
		t.free = t.at(i).next
	} else {
		t.last++
		if i = t.last; int(i/slabEntries) == len(t.slabs) {
			t.slabs = append(t.slabs, newSlab())
		}
	}
	e, hash := t.at(i), t.hash(text(key))
	e.id, e.next, e.holders = i, t.heads[hash], 1
	t.slabOf(e).setKey(e, key)
	t.heads[hash] = i
	return e
}

// remove hides an entry from find, and frees its value. The key stays until the other holders have released the entry.
func (t *table) remove(e *entry) {
	hash := t.hash(t.key(e))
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
	if s := t.slabOf(e); s.values != nil {
		s.setValue(e, "")
	}
	t.release(e)
}

// release frees an entry for another key if the caller was its last holder.
func (t *table) release(e *entry) {
	if e.holders--; e.holders > 0 {
		return
	}
	freed := e.id
	t.slabOf(e).clear(e)
	e.next, t.free = t.free, freed
}
