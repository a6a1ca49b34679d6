package cache

import (
	"errors"
	"sort"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

const (
	// walkKeysMax limits the keys, segments and recent events that one read examines.
	walkKeysMax = 30_000
	// comparedBytesPerKey is the length of compared keys and values that counts as one more key.
	comparedBytesPerKey = 1 << 10
)

// errUnknown ends a read that a store must serve.
var errUnknown = errors.New("cache: the requested data is not cached")

// reading is one read of the cache, which holds the read lock.
type reading struct {
	cache *Cache
	// used is the moment that the read records in its segments. It is now once the read has fetched keys. A mere count
	// records an earlier moment, so its segments do not become idle, but have no protection from loads.
	now, used moment
	walked    int
	// comparesValues is true if the read sorts by value, or has a comparison of values.
	comparesValues bool
}

// walk counts some steps, and returns false beyond the limit.
func (r *reading) walk(steps int) bool {
	r.walked += steps
	return r.walked <= walkKeysMax
}

// sourceFor returns the keys at a range's revision, or the present keys if that is not positive.
func (r *reading) sourceFor(req *etcdserverpb.RangeRequest) (snapshot, error) {
	r.comparesValues = req.SortTarget == etcdserverpb.RangeRequest_VALUE
	state := &r.cache.mu
	if req.Revision <= 0 {
		return snapshot{reading: r}, nil
	}
	later, ok := state.recent.after(req.Revision)
	if !ok || req.Revision < state.compact { // a store has the revision, or returns the error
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

// parts calls visit with consecutive parts of the keys of a span, until it returns false. That counts as a use of their
// segments, unless it touches only a part of a segment that nobody has asked for.
func (s snapshot) parts(within kv.Span, visit func([]keyspace.Item) bool) (err error) {
	all := s.cache.mu.segments
	if within.Empty() {
		return nil
	}
	if !all.cover(within) {
		return errUnknown
	}
	for _, r := range s.later {
		if !s.walk(len(r.Events)) {
			return errUnknown
		}
	}
	changes := changesIn(s.later, within, true)
	all.each(within, func(g *segment) bool {
		used := moment(g.used.Load())
		if used < s.used && (used != 0 || g.Within(within)) {
			g.used.Store(int64(s.used))
		}
		own := sort.Search(len(changes), func(i int) bool { return !g.Contains(changes[i].key) })
		var items []keyspace.Item
		items, err = patch(inSpan(g.items, within), changes[:own], kv.Parse)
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
	s.used = s.now
	err = s.parts(kv.SpanOf(key, nil), func(items []keyspace.Item) bool {
		if len(items) > 0 {
			found = items[0]
		}
		return false
	})
	return found, err
}

// Ascend implements kv.Source.
func (s snapshot) Ascend(lo, hi []byte, _ int, each func(*keyspace.Item) bool) error {
	s.used = s.now
	return s.parts(kv.Span{Lo: string(lo), Hi: string(hi)}, func(items []keyspace.Item) bool {
		for i := range items {
			compared := len(items[i].Key)
			if s.comparesValues {
				compared += len(items[i].Value)
			}
			if !s.walk(1+compared/comparedBytesPerKey) || !each(&items[i]) {
				return false
			}
		}
		return true
	})
}

// Count implements kv.Source.
func (s snapshot) Count(lo, hi []byte) (count int64, err error) {
	s.used = max(s.used, s.now-protectedMin-1)
	err = s.parts(kv.Span{Lo: string(lo), Hi: string(hi)}, func(items []keyspace.Item) bool {
		count += int64(len(items))
		return true
	})
	return count, err
}
