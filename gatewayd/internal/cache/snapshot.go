package cache

import (
	"bytes"
	"errors"
	"sync"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
)

// errUnknown ends a read that a store must answer.
var errUnknown = errors.New("cache: the requested data is not cached")

// walkKeysMax bounds the keys that one read looks at, and so what a sort holds; and
// likewise the changes that it takes back.
const walkKeysMax = 10_000

// snapshot is the kv.Source of one revision: the keyspace, with what changed since taken
// back. It is used by one goroutine.
type snapshot struct {
	cache    *Cache
	revision int64 // 0 takes that of the first read
	// before is what keys were at the revision, encoded, for those that the next
	// undone revisions changed.
	before map[string][]byte
	undone int64
	events int // of those revisions
}

// Get implements kv.Source.
func (s *snapshot) Get(key []byte) (keyspace.Item, error) {
	it, revision, known := s.cache.keys.Get(key)
	if !known {
		return it, errUnknown
	}
	if s.revision == 0 {
		s.revision = revision
	}
	if revision == s.revision || it.Mod != 0 && it.Mod <= s.revision {
		return it, nil
	}
	return s.undo(key)
}

// Ascend implements kv.Source.
func (s *snapshot) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	if want <= 0 {
		want = keyspace.ChunkMax
	}
	var items []keyspace.Item
	for walked := 0; walked < walkKeysMax; walked += len(items) {
		var more, known bool
		if items, s.revision, more, known = s.cache.keys.Chunk(lo, hi, s.revision, want, items[:0]); !known {
			break
		}
		if more {
			lo = append(bytes.Clone(items[len(items)-1].Key), 0)
		}
		for i := range items {
			it := &items[i]
			if it.Mod > s.revision {
				var err error
				if *it, err = s.undo(it.Key); err != nil {
					return err
				}
			}
			if it.Exists() && !each(it) {
				return nil
			}
		}
		if !more {
			return nil
		}
	}
	return errUnknown
}

// Count implements kv.Source.
func (s *snapshot) Count(lo, hi []byte) (int64, error) {
	n := s.cache.keys.Count(lo, hi, s.revision)
	s.revision = n.Revision
	if !bytes.Equal(n.From, lo) || !bytes.Equal(n.To, hi) || !s.cache.keys.Complete() {
		return 0, errUnknown
	}
	return n.N, nil
}

// undo returns what a key was at the revision, if it is absent now or has changed since:
// what its first change after it found.
func (s *snapshot) undo(key []byte) (keyspace.Item, error) {
	if s.before == nil {
		s.before = make(map[string][]byte)
	}
	for {
		if encoded, changed := s.before[string(key)]; changed {
			if len(encoded) == 0 {
				return keyspace.Item{}, nil
			}
			return kv.Parse(encoded)
		}
		r, err := s.cache.recent.at(s.revision + s.undone + 1)
		if r == nil {
			return keyspace.Item{}, err
		}
		if s.events += len(r.Events); s.events > walkKeysMax {
			return keyspace.Item{}, errUnknown
		}
		s.undone++
		for _, e := range r.Events {
			if _, changed := s.before[string(e.Key)]; !changed {
				s.before[string(e.Key)] = e.PrevKv
			}
		}
	}
}

// recent is the ring of the last revisions, without a gap. A revision is here before the
// keyspace has it.
type recent struct {
	bytesMax int64
	mu       struct {
		sync.RWMutex
		revisions []*buspb.Revision
		first     int64 // the revision of revisions[0], or the next to come
		bytes     int64
	}
}

// reset forgets everything up to a revision.
func (r *recent) reset(revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.revisions, r.mu.first, r.mu.bytes = nil, revision+1, 0
}

// add takes the next revision, and forgets the oldest beyond the budget.
func (r *recent) add(next *buspb.Revision) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.revisions = append(r.mu.revisions, next)
	for r.mu.bytes += weight(next); r.mu.bytes > r.bytesMax; r.mu.first++ {
		r.mu.bytes -= weight(r.mu.revisions[0])
		r.mu.revisions[0] = nil
		r.mu.revisions = r.mu.revisions[1:]
	}
}

// at returns a revision; nil if it has not come yet, with errUnknown if it is forgotten.
func (r *recent) at(revision int64) (*buspb.Revision, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	switch i := revision - r.mu.first; {
	case i < 0:
		return nil, errUnknown
	case i < int64(len(r.mu.revisions)):
		return r.mu.revisions[i], nil
	}
	return nil, nil
}

func (r *recent) bytes() int64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.bytes
}

// eventOverheadBytes is about what an event costs in memory beside its bytes.
const eventOverheadBytes = 224

func weight(r *buspb.Revision) (bytes int64) {
	for _, e := range r.Events {
		bytes += int64(len(e.Key)+len(e.Kv)+len(e.PrevKv)) + eventOverheadBytes
	}
	return bytes
}
