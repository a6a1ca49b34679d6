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

// Get implements kv.Source.
func (s *overlaid) Get(key []byte) (keyspace.Item, error) {
	for i := range s.over {
		if c := &s.over[i]; c.sweep == nil && bytes.Equal(c.key, key) {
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
		more := true
		for _, r := range s.unswept(lo, hi) {
			if err == nil && more {
				err = s.base.Ascend(r.lo, r.hi, want, func(it *keyspace.Item) bool {
					more = each(it)
					return more
				})
			}
		}
		return err
	}, over, each)
}

// Count implements kv.Source.
func (s *overlaid) Count(lo, hi []byte) (n int64, err error) {
	visible := s.unswept(lo, hi)
	for _, r := range visible {
		part, err := s.base.Count(r.lo, r.hi)
		if err != nil {
			return 0, err
		}
		n += part
	}
	for i := range s.over {
		c := &s.over[i]
		if c.sweep != nil || !mvcc.Within(c.key, lo, hi) {
			continue
		}
		if c.item.Exists() {
			n++
		}
		if c.prev.Exists() && slices.ContainsFunc(visible, func(r keyRange) bool { return r.holds(c.key) }) {
			n--
		}
	}
	return n, nil
}

// sortedWithin returns the changed keys of [lo, hi) in order, without those of sweeps.
func (s *overlaid) sortedWithin(lo, hi []byte) (sorted []keyspace.Item) {
	for i := range s.over {
		if c := &s.over[i]; c.sweep == nil && mvcc.Within(c.key, lo, hi) {
			it := c.item
			it.Key = c.key
			sorted = append(sorted, it)
		}
	}
	slices.SortFunc(sorted, func(a, b keyspace.Item) int { return bytes.Compare(a.Key, b.Key) })
	return sorted
}

// unswept returns the parts of [lo, hi) that no sweep hides, in order.
func (s *overlaid) unswept(lo, hi []byte) (parts []keyRange) {
	var hidden []keyRange
	for i := range s.over {
		if sweep := s.over[i].sweep; sweep != nil {
			hidden = append(hidden, sweep.keyRange)
		}
	}
	slices.SortFunc(hidden, func(a, b keyRange) int { return bytes.Compare(a.lo, b.lo) })
	for _, h := range hidden {
		if h.single {
			h.hi = append(slices.Clip(h.lo), 0)
		}
		if hi != nil && bytes.Compare(h.lo, hi) >= 0 {
			break
		}
		if bytes.Compare(lo, h.lo) < 0 {
			parts = append(parts, keyRange{lo: lo, hi: h.lo})
		}
		if h.hi == nil {
			return parts
		}
		if bytes.Compare(lo, h.hi) < 0 {
			lo = h.hi
		}
	}
	if hi == nil || bytes.Compare(lo, hi) < 0 {
		parts = append(parts, keyRange{lo: lo, hi: hi})
	}
	return parts
}

// swept reports whether a key is in the range of a sweep among some changes.
func swept(changes []change, key []byte) bool {
	for i := range changes {
		if s := changes[i].sweep; s != nil && s.keyRange.holds(key) {
			return true
		}
	}
	return false
}
