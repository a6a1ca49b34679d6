package rowstore

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	addressBytes = 16
	// lookupSpare is the room for new keys that a table gets when it is made or enlarged.
	lookupSpare = 8
)

// address is the newest version of an existing key.
type address struct{ hash, seq uint64 }

func compareAddresses(a, b address) int { return cmp.Compare(a.hash, b.hash) }

// lookup is the table of the existing keys of a block. The successive states of a block share it.
// It is a cache: it is made from verified entries, kept current by checkpoints, and may be evicted.
type lookup struct {
	mu sync.Mutex
	// end is that of the block state that the table describes; 0 if there is no table.
	end uint64
	// deleted is the stamp of the latest delete. An absent key may have existed before it.
	deleted   engine.Stamp
	addresses []address // ordered by hash
	used      bool      // since eviction last passed
}

func (l *lookup) bytes() int64 { return int64(cap(l.addresses)) * addressBytes }

// lookupResult is what a table knows of a key.
type lookupResult struct {
	seq     uint64
	exists  bool
	deleted engine.Stamp
}

// find returns false if there is no table for the block's state or a later one.
func (l *lookup) find(b *block, hash uint64) (r lookupResult, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end < b.end {
		return r, false
	}
	l.used, r.deleted = true, l.deleted
	if i, found := slices.BinarySearchFunc(l.addresses, address{hash: hash}, compareAddresses); found {
		r.seq, r.exists = l.addresses[i].seq, true
	}
	return r, true
}

// allDeleted reports whether the table proves that no key of a block exists at a stamp.
func (l *lookup) allDeleted(b *block, at engine.Stamp) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	// The table does not cover the older versions of a key that begins in the previous block.
	covered := !b.first.withinKey() || b.first.below <= at
	return covered && l.end >= b.end && len(l.addresses) == 0 && l.deleted <= at
}

func (l *lookup) current(b *block) bool {
	_, ok := l.find(b, 0)
	return ok
}

// eachNewest calls each with the entries of a block that are the newest version of their key.
func eachNewest(b *block, entries []entry, each func(*entry)) {
	for i := range entries {
		e := &entries[i]
		if i > 0 && bytes.Equal(entries[i-1].key, e.key) || b.first.withinKey() && bytes.Equal(b.first.key, e.key) {
			continue
		}
		each(e)
	}
}

// makeLookup makes the table of a block from all its entries. Deleted keys take no room in it.
func (s *Store) makeLookup(b *block, entries []entry) {
	keys, deleted := 0, engine.Stamp(0)
	eachNewest(b, entries, func(e *entry) { keys += int(min(e.size, 1)) })
	addresses := slices.Grow([]address(nil), keys)
	eachNewest(b, entries, func(e *entry) {
		if e.size == 0 {
			deleted = max(deleted, e.stamp)
		} else {
			addresses = append(addresses, address{maphash.Bytes(s.seed, e.key), e.seq})
		}
	})
	slices.SortFunc(addresses, compareAddresses)
	l := b.lookup
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end < b.end {
		s.lookupBytes.Add(-l.bytes())
		l.end, l.deleted, l.addresses, l.used = b.end, deleted, addresses, true
		s.lookupBytes.Add(l.bytes())
	}
}

// updateLookup moves the table from the old state of a block to the one with the added entries.
func (s *Store) updateLookup(old *block, end uint64, added []entry) {
	l := old.lookup
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end == 0 || l.end < old.end {
		return
	}
	was := l.bytes()
	eachNewest(old, added, func(e *entry) {
		a := address{maphash.Bytes(s.seed, e.key), e.seq}
		i, found := slices.BinarySearchFunc(l.addresses, a, compareAddresses)
		switch {
		case e.size == 0:
			if l.deleted = max(l.deleted, e.stamp); found {
				l.addresses = slices.Delete(l.addresses, i, i+1)
			}
		case found:
			l.addresses[i] = a
		default:
			if n := len(l.addresses); n == cap(l.addresses) { // append would double the table
				l.addresses = append(slices.Grow([]address(nil), n+lookupSpare), l.addresses...)
			}
			l.addresses = slices.Insert(l.addresses, i, a)
		}
	})
	l.end = end
	s.lookupBytes.Add(l.bytes() - was)
}

// dropLookup frees the table and the cached entries of a block.
func (s *Store) dropLookup(l *lookup) {
	s.cache.remove(l)
	l.mu.Lock()
	defer l.mu.Unlock()
	s.lookupBytes.Add(-l.bytes())
	l.end, l.addresses = 0, nil
}

// evictLookups drops tables if they exceed their limit. It prefers those that were not used lately.
func (s *Store) evictLookups() {
	if s.lookupBytes.Load() <= s.config.LookupBytes || !s.evicting.TryLock() {
		return
	}
	defer s.evicting.Unlock()
	// A reader may have made a table for a block that was already replaced, so count them again.
	blocks, total := s.view.Load().blocks, int64(0)
	for _, b := range blocks {
		b.lookup.mu.Lock()
		total += b.lookup.bytes()
		b.lookup.mu.Unlock()
	}
	s.lookupBytes.Store(total)
	target := s.config.LookupBytes - s.config.LookupBytes/16
	for n, start := 0, rand.IntN(len(blocks)); n < 2*len(blocks) && s.lookupBytes.Load() > target; n++ {
		l := blocks[(start+n)%len(blocks)].lookup
		l.mu.Lock()
		used := l.used
		l.used = false
		l.mu.Unlock()
		if !used {
			s.dropLookup(l)
		}
	}
}
