package cache

import (
	"bytes"
	"math"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
)

const (
	// segmentKeysMax limits a segment, which is the unit of eviction.
	segmentKeysMax = 64
	// itemBytes and segmentBytes are the memory of a key and of a segment, without their keys and values.
	itemBytes    = 160
	segmentBytes = 192
	// requeuesMax limits the segments that one call of makeRoom reorders under the lock.
	requeuesMax = 2048
)

// moment is a time in ticks. A segment that no read has used has the zero moment.
type moment int64

const (
	tick         = 10 * time.Millisecond
	never moment = math.MaxInt64
)

// segment has all keys of a span, in their order.
type segment struct {
	span
	items []keyspace.Item
	// used is the moment of the last read. queued is its value when the segment took its place in byUse.
	used   atomic.Int64
	queued moment
}

// costOf returns the memory of an item from parseCopy. The key begins the allocation, which also has the value.
func costOf(it *keyspace.Item) int64 { return itemBytes + int64(cap(it.Key)) }

func (g *segment) cost() int64 {
	bytes := segmentBytes + int64(len(g.lo)+len(g.hi))
	for i := range g.items {
		bytes += costOf(&g.items[i])
	}
	return bytes
}

// search returns the index of the first key that is not below lo.
func search(items []keyspace.Item, lo string) int {
	return sort.Search(len(items), func(i int) bool { return string(items[i].Key) >= lo })
}

// inSpan returns the part of some ordered items that lies in a span.
func inSpan(items []keyspace.Item, s span) []keyspace.Item {
	items = items[search(items, s.lo):]
	if s.hi != "" {
		items = items[:search(items, s.hi)]
	}
	return items
}

// parseCopy decodes a key-value into memory of its own, because an event shares its buffer with its batch.
func parseCopy(encoded []byte) (keyspace.Item, error) { return kv.Parse(bytes.Clone(encoded)) }

// segments is a set of disjoint segments. Only the methods each, cover and firstGap may run concurrently.
type segments struct {
	byKey btree.Map[string, *segment]
	// byUse has the least recently used segment first. A read does not reorder it; makeRoom does that.
	byUse           *btree.BTreeG[*segment]
	bytes, capacity int64
}

func newSegments(capacity int64) *segments {
	older := func(a, b *segment) bool { return a.queued < b.queued || (a.queued == b.queued && a.lo > b.lo) }
	return &segments{capacity: capacity, byUse: btree.NewBTreeGOptions(older, btree.Options{NoLocks: true})}
}

// add inserts segments for a span that has none. It copies the slice, but not the keys and values.
func (all *segments) add(s span, items []keyspace.Item, used moment) {
	if len(items) > segmentKeysMax {
		half := len(items) / 2
		middle := string(items[half].Key)
		all.add(span{s.lo, middle}, items[:half], used)
		all.add(span{middle, s.hi}, items[half:], used)
		return
	}
	g := &segment{span: s, items: slices.Clone(items), queued: used}
	g.used.Store(int64(used))
	all.byKey.Set(g.lo, g)
	all.byUse.Set(g)
	all.bytes += g.cost()
}

func (all *segments) remove(g *segment) {
	all.byKey.Delete(g.lo)
	all.byUse.Delete(g)
	all.bytes -= g.cost()
}

// containing returns the segment that has a key, or nil.
func (all *segments) containing(key string) (found *segment) {
	all.byKey.Descend(key, func(_ string, g *segment) bool {
		if g.endsAfter(key) {
			found = g
		}
		return false
	})
	return found
}

// each calls visit with the segments that overlap a span, in their order, until it returns false.
func (all *segments) each(s span, visit func(*segment) bool) {
	from := s.lo
	first := all.containing(s.lo)
	if first != nil {
		if !visit(first) || s.within(first.span) {
			return
		}
		from = first.hi
	}
	all.byKey.Ascend(from, func(lo string, g *segment) bool { return s.endsAfter(lo) && visit(g) })
}

// firstGap returns the first part of a span that has no segment.
func (all *segments) firstGap(s span) (gap span, found bool) {
	gap, found = s, true
	all.each(s, func(g *segment) bool {
		if g.lo > gap.lo {
			gap.hi = g.lo
			return false
		}
		found = g.hi != "" && s.endsAfter(g.hi)
		gap.lo = g.hi
		return found
	})
	return gap, found
}

// cover reports whether all keys of a span are known.
func (all *segments) cover(s span) bool {
	_, found := all.firstGap(s)
	return !found
}

// spare marks the segments within a span as used, so that makeRoom leaves them to replace. It returns their memory.
func (all *segments) spare(s span, now moment) (bytes int64) {
	all.each(s, func(g *segment) bool {
		if g.within(s) {
			g.used.Store(int64(now))
			bytes += g.cost()
		}
		return true
	})
	return bytes
}

// replace makes items the keys of a span. Segments that overlap its ends keep their other keys.
func (all *segments) replace(s span, items []keyspace.Item, used moment) {
	var overlapping []*segment
	all.each(s, func(g *segment) bool {
		overlapping = append(overlapping, g)
		return true
	})
	for _, g := range overlapping {
		all.remove(g)
		keep := func(rest span) { all.add(rest, inSpan(g.items, rest), moment(g.used.Load())) }
		if g.lo < s.lo {
			keep(span{g.lo, s.lo})
		}
		if s.hi != "" && g.endsAfter(s.hi) {
			keep(span{s.hi, g.hi})
		}
	}
	all.add(s, items, used)
}

// apply changes the key of an event, if a segment has it.
func (all *segments) apply(e *buspb.Event) error {
	g := all.containing(string(e.Key))
	if g == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(g.items, e.Key, func(it keyspace.Item, key []byte) int { return bytes.Compare(it.Key, key) })
	if found {
		all.bytes -= costOf(&g.items[i])
	}
	if e.Delete {
		if found {
			g.items = slices.Delete(g.items, i, i+1)
			all.shrink(g)
		}
		return nil
	}
	it, err := parseCopy(e.Kv)
	if err != nil {
		return err
	}
	all.bytes += costOf(&it)
	if found {
		g.items[i] = it
		return nil
	}
	g.items = slices.Insert(g.items, i, it)
	if len(g.items) > segmentKeysMax {
		all.remove(g)
		all.add(g.span, g.items, moment(g.used.Load()))
	}
	return nil
}

// shrink frees the memory of a segment's deleted keys. An empty segment joins its predecessor, so that a queue leaves no
// trail of segments.
func (all *segments) shrink(g *segment) {
	if cap(g.items) > 2*len(g.items) {
		g.items = slices.Clone(g.items)
	}
	if len(g.items) > 0 || g.single() {
		return
	}
	var before *segment
	all.byKey.Descend(g.lo, func(_ string, other *segment) bool {
		before = other
		return other == g
	})
	if before.hi == g.lo {
		all.remove(before)
		all.remove(g)
		all.add(span{before.lo, g.hi}, before.items, moment(max(before.used.Load(), g.used.Load())))
	}
}

func (all *segments) dropIf(drops func(span) bool) {
	for _, g := range all.byKey.Values() {
		if drops(g.span) {
			all.remove(g)
		}
	}
}

// makeRoom evicts the least recently used segments until some more bytes fit. It returns false if that would evict a
// segment which was used at the moment since or later.
func (all *segments) makeRoom(bytes int64, since moment) bool {
	for requeues := 0; all.bytes+bytes > all.capacity; {
		g, ok := all.byUse.Min()
		if !ok || g.queued >= since {
			return false
		}
		used := moment(g.used.Load())
		if used == g.queued || (requeues == requeuesMax && used < since) {
			all.remove(g)
			continue
		}
		if requeues == requeuesMax {
			return false
		}
		requeues++
		all.byUse.Delete(g)
		g.queued = used
		all.byUse.Set(g)
	}
	return true
}
