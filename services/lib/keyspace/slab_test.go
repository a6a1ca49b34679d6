package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestKeysSurvivePackingAndFreeTheirMemory(t *testing.T) {
	const keys = 3 * slabEntries
	entries, r := newTable(), rand.New(rand.NewPCG(1, 2))
	present := make(map[string]bool)
	names := make([]string, keys)
	for step := range 20 * keys {
		n := r.IntN(keys)
		if present[names[n]] {
			entries.remove(entries.find(names[n]))
			delete(present, names[n])
		}
		names[n] = fmt.Sprint(step, strings.Repeat("k", r.IntN(packedKeyBytesMax+packedKeyBytesMax/8)))
		entries.add([]byte(names[n]))
		present[names[n]] = true
	}
	for key := range present {
		e := entries.find(key)
		if e == nil {
			t.Fatalf("the key %.20q is lost", key)
		}
		entries.remove(e)
	}
	for i, s := range entries.slabs {
		if s.keyBytes != 0 || len(s.longKeys) != 0 || cap(s.keys) > 2*spareKeyBytesMin {
			t.Errorf("the empty slab %d has %d long keys, and %d of %d bytes in use", i, len(s.longKeys), s.keyBytes, cap(s.keys))
		}
	}
}

func TestReadersGetCopiesOfShortKeys(t *testing.T) {
	for _, c := range []Config{{}, {ValueCacheBytes: 1 << 20}} {
		k := New(c)
		w := k.Begin()
		w.Put(Item{Key: []byte("key"), Value: []byte("value"), Create: 2, Mod: 2, Version: 1})
		w.Commit(2)
		it, _, _ := k.Get([]byte("key"))
		if &it.Key[0] == &k.mu.items.slabs[0].keys[0] {
			t.Error("an item keeps the block of keys in memory")
		}
		if next := append(it.Key, 0); string(next) != "key\x00" || string(it.Value) != "value" {
			t.Errorf("appending to the key has changed the value to %q", it.Value)
		}
	}
}
