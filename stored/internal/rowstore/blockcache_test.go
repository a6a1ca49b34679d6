package rowstore

import (
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// withBlockCache returns a store with small blocks, all of which fit into the block cache.
func withBlockCache(t *testing.T, seed uint64) *fixture {
	c := small(onMemory())
	c.LookupBytes = 64 << 20
	return newFixture(t, seed, c)
}

func TestCachedBlocksAgreeWithTheModel(t *testing.T) {
	for seed := range seeds(2) {
		f := withBlockCache(t, seed)
		f.bookkeeping = true
		for range 150 {
			must(t, f.step())
			must(t, f.checkSome())
		}
		f.checkAll()
	}
}

func TestCachedBlockServesOnlyTheStatesThatItEquals(t *testing.T) {
	cached := block{end: 10, floors: floors{keys: 2}, lookup: &lookup{}}
	c := blockCache{blocks: make(map[*lookup]verifiedBlock)}
	c.add(verifiedBlock{block: &cached, later: 5}, 0)
	for _, test := range []struct {
		name      string
		end       uint64
		floor, at engine.Stamp
		want      bool
	}{
		{"the same state", 10, 2, 9, true},
		{"a later state at an old stamp", 11, 2, 4, true},
		{"a later state at the stamp of a spill", 11, 2, 5, false},
		{"an earlier state, whose view has the entries in a buffer", 9, 2, 4, false},
		{"a purged state", 10, 3, 4, false},
	} {
		_, got := c.get(&block{end: test.end, floors: floors{keys: test.floor}, lookup: cached.lookup}, test.at)
		if got != test.want {
			t.Errorf("%s: found = %t", test.name, got)
		}
	}
}

func TestOldVersionsNeedNoEngineAfterACheckpoint(t *testing.T) {
	f := withBlockCache(t, 1)
	key := []byte("p")
	f.put(key, 1)
	old := f.stamp
	f.put(key, 2)
	f.checkpoint()
	_, _, err := f.store.GetReplaced(key, old)
	must(t, err)
	f.put(key, 3)
	f.checkpoint()
	f.store.index = panicking{f.store.index}
	value, _, err := f.store.GetReplaced(key, old)
	if err != nil || len(value) != 1 {
		t.Errorf("got %d bytes and %v", len(value), err)
	}
}

func TestBlockCacheStaysWithinItsShare(t *testing.T) {
	c := small(onMemory())
	c.LookupBytes = 64 << 10
	f := newFixture(t, 1, c)
	var keys [][]byte
	for i := range 1000 {
		keys = append(keys, fmt.Appendf(nil, "p%04d", i))
		f.put(keys[i], 1)
	}
	f.checkpoint()
	cache := &f.store.cache
	must(t, f.store.Count([]byte("p"), []byte("q"), f.stamp, func() bool { return true }))
	if len(cache.blocks) > cachedStepsMax {
		t.Errorf("a scan has cached %d blocks", len(cache.blocks))
	}
	for _, key := range keys {
		_, _, err := f.store.GetReplaced(key, f.stamp)
		must(t, err)
	}
	if share := c.LookupBytes / blockCacheShare; cache.bytes > share || cache.bytes < share/2 || f.store.IndexFitsCache() {
		t.Errorf("the cache takes %d of %d bytes", cache.bytes, share)
	}
	_, err := f.store.Purge(f.stamp, func() error { return nil })
	must(t, err)
	if cache.bytes != 0 {
		t.Errorf("the cache keeps %d bytes of purged blocks", cache.bytes)
	}
}
