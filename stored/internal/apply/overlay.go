package apply

import (
	"bytes"
	"slices"
	"sort"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// scanMax is the number of changes that a lookup compares one by one. Short transactions therefore need no index.
const scanMax = 32

// overlay orders a transaction's changes by key, so that an operation does not examine all earlier changes. It indexes
// the changes on demand and cannot go back: each call must pass at least the changes of the previous call. The
// transaction, the commit of its sweeps and its response therefore each start with a new overlay.
type overlay struct {
	// indexed is the number of changes in puts and hidden.
	indexed int
	// puts has the index of each put that no later change has deleted.
	puts btree.Map[string, int]
	// hidden has the keys that need no read of the base: the changed keys, and spans in which the base has no keys.
	// These spans merge the deletes around them, so that only the first range passes each delete.
	hidden spanSet

	// counted is the number of changes in replaced and swept. Only Count uses these four fields.
	counted int
	// replaced has keys of the base that were put or deleted.
	replaced btree.Map[string, int]
	// swept has the spans of sweeps, and spans in which all keys of the base are replaced.
	swept spanSet
	// remaining has the counts of the base's keys that are neither swept nor replaced.
	remaining tally
}

// index adds the changes that are not indexed yet.
func (o *overlay) index(changes []change) {
	for o.indexed < len(changes) {
		c := &changes[o.indexed]
		last := o.indexed + changes[o.indexed].following
		span := kv.SpanOf(changes[last].key, nil)
		if c.sweep != nil {
			span = c.sweep.span
		} else if last > o.indexed {
			span.Lo = string(c.key)
		}
		o.hidden.add(span)
		for _, put := range o.indexedPuts(span) {
			o.puts.Delete(string(changes[put].key))
		}
		if c.item.Exists() {
			o.puts.Set(span.Lo, o.indexed)
		}
		o.indexed = last + 1
	}
}

// indexedPuts returns the indexed puts of a span.
func (o *overlay) indexedPuts(span kv.Span) (puts []int) {
	o.puts.Ascend(span.Lo, func(key string, put int) bool {
		if span.EndsAfter(key) {
			puts = append(puts, put)
		}
		return span.EndsAfter(key)
	})
	return puts
}

// putsWithin returns the indexes of the puts in a span that no change has replaced. changes must be all changes so far.
func (o *overlay) putsWithin(changes []change, span kv.Span) []int {
	if len(changes)-o.indexed > scanMax {
		o.index(changes)
	}
	puts := slices.DeleteFunc(o.indexedPuts(span), func(put int) bool { return !changes[put].puts() })
	for i := o.indexed; i < len(changes); i++ {
		if changes[i].puts() && span.Contains(changes[i].key) {
			puts = append(puts, i)
		}
	}
	return puts
}

// get returns the version of a key after some changes. If known is false, the caller must read the key from the base.
func (o *overlay) get(changes []change, key []byte) (it keyspace.Item, known bool) {
	if len(changes)-o.indexed > scanMax {
		o.index(changes)
	}
	for i := len(changes) - 1; i >= o.indexed; i-- {
		if c := &changes[i]; bytes.Equal(c.key, key) || (c.sweep != nil && c.sweep.span.Contains(key)) {
			return c.item, true
		}
	}
	if o.indexed == 0 {
		return it, false
	}
	put, found := o.puts.Get(string(key))
	if found {
		return changes[put].item, true
	}
	return it, o.hidden.contains(string(key))
}

// overlaid is a Source with some changes of a transaction laid over it. The base is the state before the transaction.
type overlaid struct {
	*overlay
	base kv.Source
	over []change
}

// Get implements kv.Source.
func (s *overlaid) Get(key []byte) (keyspace.Item, error) {
	it, known := s.get(s.over, key)
	if known {
		return it, nil
	}
	return s.base.Get(key)
}

// unchanged reports whether a short transaction has no change in [lo, hi). Such a range needs no index.
func (s *overlaid) unchanged(lo, hi []byte) bool {
	within := func(c change) bool {
		return c.sweep != nil || (bytes.Compare(c.key, lo) >= 0 && (hi == nil || bytes.Compare(c.key, hi) < 0))
	}
	return len(s.over) <= scanMax && s.hidden.ends.Len() == 0 && !slices.ContainsFunc(s.over, within)
}

// Ascend implements kv.Source. It takes the hidden parts of the range from the puts, and the other parts from the base.
func (s *overlaid) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) (err error) {
	if s.unchanged(lo, hi) {
		return s.base.Ascend(lo, hi, want, each)
	}
	s.index(s.over)
	var found, more bool
	visit := func(it *keyspace.Item) bool {
		found = true
		more = each(it)
		return more
	}
	for part, hidden := range s.hidden.parts(kv.Span{Lo: string(lo), Hi: string(hi)}) {
		found = false
		more = true
		if hidden {
			s.puts.Ascend(part.Lo, func(key string, put int) bool { return part.EndsAfter(key) && visit(&s.over[put].item) })
		} else {
			err = s.base.Ascend([]byte(part.Lo), upperBound(part), want, visit)
		}
		if err != nil || !more {
			return err
		}
		if !hidden && !found {
			s.hidden.add(part)
		}
	}
	return nil
}

// Count implements kv.Source. It counts the puts, and the keys of the base that are neither swept nor replaced. A response
// with many ranges remembers its counts even where nothing has changed.
func (s *overlaid) Count(lo, hi []byte) (int64, error) {
	if len(s.remaining.borders) == 0 && s.unchanged(lo, hi) {
		return s.base.Count(lo, hi)
	}
	s.indexReplaced()
	s.index(s.over)
	span := kv.Span{Lo: string(lo), Hi: string(hi)}
	n, err := s.remaining.count(span, s.countRemaining)
	return n + countWithin(&s.puts, span), err
}

// countRemaining counts the keys of the base that are neither swept nor replaced. It reads the base once for each gap
// between two swept spans.
func (s *overlaid) countRemaining(span kv.Span) (sum int64, _ error) {
	for part, swept := range s.swept.parts(span) {
		if swept {
			continue
		}
		n, err := s.base.Count([]byte(part.Lo), upperBound(part))
		if err != nil {
			return 0, err
		}
		n -= countWithin(&s.replaced, part)
		if n == 0 {
			s.swept.add(part)
		}
		sum += n
	}
	return sum, nil
}

// indexReplaced adds the new changes to replaced, swept and remaining. It subtracts a replaced key from its count,
// because counting again may walk the row store. The number of keys in a sweep is unknown, so its counts become stale.
func (s *overlaid) indexReplaced() {
	for ; s.counted < len(s.over); s.counted++ {
		switch c := &s.over[s.counted]; {
		case c.prev.Exists():
			key := string(c.key)
			_, again := s.replaced.Set(key, s.counted)
			if !again && !s.swept.contains(key) {
				s.remaining.add(s.remaining.partOf(key), -1)
			}
		case c.sweep != nil:
			for part, swept := range s.swept.parts(c.sweep.span) {
				if !swept {
					s.remaining.invalidate(part)
				}
			}
			s.swept.add(c.sweep.span)
		}
	}
}

// countWithin returns the number of a tree's keys in a span, by two binary searches.
func countWithin(keys *btree.Map[string, int], span kv.Span) int64 {
	first := func(reached func(key string) bool) int {
		return sort.Search(keys.Len(), func(i int) bool {
			key, _, _ := keys.GetAt(i)
			return reached(key)
		})
	}
	from := first(func(key string) bool { return key >= span.Lo })
	to := first(func(key string) bool { return !span.EndsAfter(key) })
	return int64(max(0, to-from))
}

// upperBound returns the end of a span in the form that a kv.Source takes.
func upperBound(span kv.Span) []byte {
	if span.Hi == "" {
		return nil
	}
	return []byte(span.Hi)
}
