package cache

import (
	"errors"
	"sort"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/keyspace"
)

// walkKeysMax limits the keys, segments and recent events that one read examines.
const walkKeysMax = 30_000

// errUnknown ends a read that a store must serve.
var errUnknown = errors.New("cache: the requested data is not cached")

// reading is one read of the cache, which holds the read lock.
type reading struct {
	cache  *Cache
	now    moment
	walked int
	// missing is the span whose absence has ended the read, or nil.
	missing *span
}

// walk counts some steps, and returns false beyond the limit.
func (r *reading) walk(steps int) bool {
	r.walked += steps
	return r.walked <= walkKeysMax
}

// at returns the keys at a revision, or the present keys if that is not positive.
func (r *reading) at(revision int64) (snapshot, error) {
	state := &r.cache.mu
	if revision <= 0 {
		return snapshot{reading: r}, nil
	}
	later, ok := state.recent.after(revision)
	if !ok || revision < state.compact { // a store has the revision, or returns the error
		return snapshot{}, errUnknown
	}
	return snapshot{r, later}, nil
}

// snapshot implements kv.Source for one revision.
type snapshot struct {
	*reading
	// later are the revisions that the segments have beyond that revision.
	later []*buspb.Revision
}

// parts calls visit with consecutive parts of the keys of a span, until it returns false.
func (s snapshot) parts(within span, visit func([]keyspace.Item) bool) (err error) {
	all := s.cache.mu.segments
	if within.empty() {
		return errUnknown
	}
	if !all.cover(within) {
		s.missing = new(within)
		return errUnknown
	}
	for _, r := range s.later {
		if !s.walk(len(r.Events)) {
			return errUnknown
		}
	}
	changes := changesIn(s.later, within, true)
	all.each(within, func(g *segment) bool {
		if g.within(within) && moment(g.used.Load()) < s.now {
			g.used.Store(int64(s.now))
		}
		own := sort.Search(len(changes), func(i int) bool { return !g.has(changes[i].key) })
		var items []keyspace.Item
		items, err = patch(inSpan(g.items, within), changes[:own])
		changes = changes[own:]
		return err == nil && s.walk(1) && visit(items)
	})
	if err == nil && !s.walk(0) {
		return errUnknown
	}
	return err
}

// Get implements kv.Source.
func (s snapshot) Get(key []byte) (found keyspace.Item, err error) {
	err = s.parts(keySpan(key), func(items []keyspace.Item) bool {
		if len(items) > 0 {
			found = items[0]
		}
		return false
	})
	return found, err
}

// Ascend implements kv.Source.
func (s snapshot) Ascend(lo, hi []byte, _ int, each func(*keyspace.Item) bool) error {
	return s.parts(span{string(lo), string(hi)}, func(items []keyspace.Item) bool {
		for i := range items {
			if !s.walk(1) || !each(&items[i]) {
				return false
			}
		}
		return true
	})
}

// Count implements kv.Source.
func (s snapshot) Count(lo, hi []byte) (count int64, err error) {
	err = s.parts(span{string(lo), string(hi)}, func(items []keyspace.Item) bool {
		count += int64(len(items))
		return true
	})
	return count, err
}
