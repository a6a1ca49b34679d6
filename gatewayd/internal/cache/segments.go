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
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

const (
	// segmentKeysMax limits a segment, which is the unit of eviction.
	segmentKeysMax = 64
	// itemBytes and segmentBytes are the memory of a key and of a segment, without their keys and values.
	itemBytes    = 160
	segmentBytes = 192
	// requeuesMax limits the segments that one call of makeRoom reorders under the lock.
	requeuesMax = 2048
	// A period lasts until writes have replaced the contents periodTurnovers times, or have doubled them. The contents count
	// as at least periodBytesMin. A segment is idle if no read has used it in the last whole period or since, or for idleMin.
	periodTurnovers, periodBytesMin = 4, 1 << 20
	idleMin                         = moment(time.Minute / tick)
)

// moment is a time in ticks. A segment that no read has used has the zero moment.
type moment int64

const (
	tick         = 10 * time.Millisecond
	never moment = math.MaxInt64
)

// segment has all keys of a span, in their order.
type segment struct {
	kv.Span
	items []keyspace.Item
	// used is the moment of the last read. queued is its value when the segment took its place in byUse.
	used   atomic.Int64
	queued moment
}

// memoryOf returns the memory of some key-values with an encoded length. The allocator adds up to about an eighth.
func memoryOf(bytes, keys int64) int64 { return bytes + bytes/8 + keys*itemBytes }

func costOf(it *keyspace.Item) int64 { return memoryOf(int64(kv.FieldSize(it)), 1) }

func (g *segment) cost() int64 {
	bytes := segmentBytes + int64(len(g.Lo)+len(g.Hi))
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
func inSpan(items []keyspace.Item, s kv.Span) []keyspace.Item {
	items = items[search(items, s.Lo):]
	if s.Hi != "" {
		items = items[:search(items, s.Hi)]
	}
	return items
}

// parseCopy decodes a key-value into memory of its own, because an event shares its buffer with its batch.
func parseCopy(encoded []byte) (keyspace.Item, error) { return kv.Parse(bytes.Clone(encoded)) }

// segments is a set of disjoint segments. Only the methods each, cover and firstGap may run concurrently.
type segments struct {
	byKey btree.Map[string, *segment]
	// byUse has the least recently used segment first. A read does not reorder it; makeRoom does that.
	byUse *btree.BTreeG[*segment]
	// reserved is the room that loads hold.
	bytes, reserved, capacity int64
	// periodLeft is the bytes of the writes that end the present period. periods has the beginnings of the last two.
	periodLeft int64
	periods    [2]moment
}

func newSegments(capacity int64) *segments {
	older := func(a, b *segment) bool { return a.queued < b.queued || (a.queued == b.queued && a.Lo > b.Lo) }
	return &segments{capacity: capacity, byUse: btree.NewBTreeGOptions(older, btree.Options{NoLocks: true})}
}

// add inserts segments for a span that has none. It copies the slice, but not the keys and values.
func (all *segments) add(s kv.Span, items []keyspace.Item, used moment) {
	if len(items) > segmentKeysMax {
		half := len(items) / 2
		middle := string(items[half].Key)
		all.add(kv.Span{Lo: s.Lo, Hi: middle}, items[:half], used)
		all.add(kv.Span{Lo: middle, Hi: s.Hi}, items[half:], used)
		return
	}
	g := &segment{Span: s, items: slices.Clone(items), queued: used}
	g.used.Store(int64(used))
	all.byKey.Set(g.Lo, g)
	all.byUse.Set(g)
	all.bytes += g.cost()
}

// remove deletes a segment and returns its items. It empties the segment, because the trees can keep pointers to deleted
// entries in the unused parts of their nodes.
func (all *segments) remove(g *segment) []keyspace.Item {
	all.byKey.Delete(g.Lo)
	all.byUse.Delete(g)
	all.bytes -= g.cost()
	items := g.items
	g.items = nil
	return items
}

// containing returns the segment that has a key, or nil.
func (all *segments) containing(key string) (found *segment) {
	all.byKey.Descend(key, func(_ string, g *segment) bool {
		if g.EndsAfter(key) {
			found = g
		}
		return false
	})
	return found
}

// each calls visit with the segments that overlap a span, in their order, until it returns false.
func (all *segments) each(s kv.Span, visit func(*segment) bool) {
	from := s.Lo
	first := all.containing(s.Lo)
	if first != nil {
		if !visit(first) || s.Within(first.Span) {
			return
		}
		from = first.Hi
	}
	all.byKey.Ascend(from, func(lo string, g *segment) bool { return s.EndsAfter(lo) && visit(g) })
}

// firstGap returns the first part of a span that has no segment.
func (all *segments) firstGap(s kv.Span) (gap kv.Span, found bool) {
	gap, found = s, true
	all.each(s, func(g *segment) bool {
		if g.Lo > gap.Lo {
			gap.Hi = g.Lo
			return false
		}
		found = g.Hi != "" && s.EndsAfter(g.Hi)
		gap.Lo = g.Hi
		return found
	})
	return gap, found
}

// cover reports whether all keys of a span are known.
func (all *segments) cover(s kv.Span) bool {
	_, found := all.firstGap(s)
	return !found
}

// spare marks the segments within a span as used, so that makeRoom leaves them to replace. It returns their memory.
func (all *segments) spare(s kv.Span, now moment) (bytes int64) {
	all.each(s, func(g *segment) bool {
		if g.Within(s) {
			g.used.Store(int64(now))
			bytes += g.cost()
		}
		return true
	})
	return bytes
}

// replace makes items the keys of a span. Segments that overlap its ends keep their other keys.
func (all *segments) replace(s kv.Span, items []keyspace.Item, used moment) {
	var overlapping []*segment
	all.each(s, func(g *segment) bool {
		overlapping = append(overlapping, g)
		return true
	})
	for _, g := range overlapping {
		old := all.remove(g)
		keep := func(rest kv.Span) { all.add(rest, inSpan(old, rest), moment(g.used.Load())) }
		if g.Lo < s.Lo {
			keep(kv.Span{Lo: g.Lo, Hi: s.Lo})
		}
		if s.Hi != "" && g.EndsAfter(s.Hi) {
			keep(kv.Span{Lo: s.Hi, Hi: g.Hi})
		}
	}
	all.add(s, items, used)
}

// idleBefore returns the moment before which the last use of an idle segment lies.
func (all *segments) idleBefore(now moment) moment {
	if all.periodLeft <= 0 {
		all.periods = [2]moment{all.periods[1], now}
		all.periodLeft = periodTurnovers * max(all.bytes, periodBytesMin)
	}
	return max(all.periods[0], now-idleMin)
}

// apply changes the key of an event, if a segment has it. It drops the segment instead if that is idle.
func (all *segments) apply(e *buspb.Event, idleBefore moment) error {
	g := all.containing(string(e.Key))
	if g == nil {
		return nil
	}
	if moment(g.used.Load()) < idleBefore {
		all.remove(g)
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
		all.periodLeft -= costOf(&it)
		g.items[i] = it
		return nil
	}
	all.periodLeft -= periodTurnovers * costOf(&it)
	g.items = slices.Insert(g.items, i, it)
	if len(g.items) > segmentKeysMax {
		items := all.remove(g)
		all.add(g.Span, items, moment(g.used.Load()))
	}
	return nil
}

// shrink frees the memory of a segment's deleted keys. An empty segment joins its predecessor, so that a queue leaves no
// trail of segments.
func (all *segments) shrink(g *segment) {
	if cap(g.items) > 2*len(g.items) {
		g.items = slices.Clone(g.items)
	}
	if len(g.items) > 0 || g.Single() {
		return
	}
	var before *segment
	all.byKey.Descend(g.Lo, func(_ string, other *segment) bool {
		before = other
		return other == g
	})
	if before.Hi == g.Lo {
		items := all.remove(before)
		all.remove(g)
		all.add(kv.Span{Lo: before.Lo, Hi: g.Hi}, items, moment(max(before.used.Load(), g.used.Load())))
	}
}

func (all *segments) dropIf(drops func(kv.Span) bool) {
	for _, g := range all.byKey.Values() {
		if drops(g.Span) {
			all.remove(g)
		}
	}
}

// makeRoom evicts the least recently used segments until some more bytes fit. If that would evict a segment which was used
// at the moment since or later, it evicts none and returns false.
func (all *segments) makeRoom(bytes int64, since moment) bool {
	var victims []*segment
	excess := all.bytes + all.reserved + bytes - all.capacity
	for requeues := 0; excess > 0 && bytes <= all.capacity; {
		g, ok := all.byUse.Min()
		if !ok || g.queued >= since || (requeues == requeuesMax && moment(g.used.Load()) >= since) {
			break
		}
		all.byUse.Delete(g)
		used := moment(g.used.Load())
		if used == g.queued || requeues == requeuesMax {
			victims = append(victims, g)
			excess -= g.cost()
			continue
		}
		requeues++
		g.queued = used
		all.byUse.Set(g)
	}
	for _, g := range victims {
		if excess > 0 {
			all.byUse.Set(g)
		} else {
			all.remove(g)
		}
	}
	return excess <= 0
}
