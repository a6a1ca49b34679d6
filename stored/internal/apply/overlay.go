package apply

import (
	"bytes"
	"slices"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// overlaid is a Source with a transaction's changes laid over it. A sweep hides all keys of the base in its range.
type overlaid struct {
	base kv.Source
	over []change
}

// shows reports whether a change is the last one of its key among the changes of the overlay.
func (s *overlaid) shows(c *change) bool {
	return c.sweep == nil && (c.replacedBy == 0 || c.replacedBy >= len(s.over))
}

// Get implements kv.Source.
func (s *overlaid) Get(key []byte) (keyspace.Item, error) {
	for i := range s.over {
		if c := &s.over[i]; s.shows(c) && bytes.Equal(c.key, key) {
			return c.item, nil
		}
	}
	if swept(s.over, key) {
		return keyspace.Item{}, nil
	}
	return s.base.Get(key)
}

// Ascend implements kv.Source.
func (s *overlaid) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	over := s.sortedWithin(lo, hi)
	if len(over) > 0 {
		want = 0
	}
	return mvcc.Overlay(func(each func(*keyspace.Item) bool) (err error) {
		s.unswept(lo, hi, func(lo, hi []byte) bool {
			more := true
			err = s.base.Ascend(lo, hi, want, func(it *keyspace.Item) bool {
				more = each(it)
				return more
			})
			return err == nil && more
		})
		return err
	}, over, each)
}

// Count implements kv.Source.
func (s *overlaid) Count(lo, hi []byte) (n int64, err error) {
	s.unswept(lo, hi, func(lo, hi []byte) bool {
		var part int64
		part, err = s.base.Count(lo, hi)
		n += part
		return err == nil
	})
	for i := range s.over {
		c := &s.over[i]
		if !s.shows(c) || !mvcc.Within(c.key, lo, hi) {
			continue
		}
		if c.item.Exists() {
			n++
		}
		if c.prev.Exists() && !swept(s.over, c.key) {
			n--
		}
	}
	return n, err
}

// sortedWithin returns the changed keys of [lo, hi) in order, without those of sweeps.
func (s *overlaid) sortedWithin(lo, hi []byte) (sorted []keyspace.Item) {
	for i := range s.over {
		if c := &s.over[i]; s.shows(c) && mvcc.Within(c.key, lo, hi) {
			it := c.item
			it.Key = c.key
			sorted = append(sorted, it)
		}
	}
	slices.SortFunc(sorted, func(a, b keyspace.Item) int { return bytes.Compare(a.Key, b.Key) })
	return sorted
}

// unswept calls each with the parts of [lo, hi) that no sweep hides, in order, until it returns false.
func (s *overlaid) unswept(lo, hi []byte, each func(lo, hi []byte) bool) {
	var hidden []kv.Span
	for i := range s.over {
		if sweep := s.over[i].sweep; sweep != nil {
			hidden = append(hidden, sweep.span)
		}
	}
	for _, h := range kv.Union(hidden) {
		if hi != nil && h.Lo >= string(hi) {
			break
		}
		if (string(lo) < h.Lo && !each(lo, []byte(h.Lo))) || h.Hi == "" {
			return
		}
		lo = []byte(max(string(lo), h.Hi))
	}
	if hi == nil || bytes.Compare(lo, hi) < 0 {
		each(lo, hi)
	}
}

// swept reports whether a key is in the range of a sweep among some changes.
func swept(changes []change, key []byte) bool {
	for i := range changes {
		if s := changes[i].sweep; s != nil && s.span.Contains(key) {
			return true
		}
	}
	return false
}
