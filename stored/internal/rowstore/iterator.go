package rowstore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// bufferedStepMax is how many entries an iterator takes from a write buffer at a time.
const bufferedStepMax = 128

// Iterate walks the rows of a range, tombstones included. The range must hold either only history
// rows or none. The iterator keeps no resources, so its user may
// wait for a client between two rows.
func (s *Store) Iterate(opts engine.IterOptions) engine.Iterator {
	return s.head.Iterate(s.walk, opts)
}

// walk is a longkey.Walk.
func (s *Store) walk(opts engine.IterOptions) engine.Iterator {
	if isHistory(opts.Lower) {
		return s.iterateHistory(opts)
	}
	return &iterator{entries: s.newCursor(opts)}
}

// Existing is Iterate without tombstones, for rows other than history rows and without opts.AllVersions. It passes
// over blocks of deleted keys without reading them.
func (s *Store) Existing(opts engine.IterOptions) engine.Iterator {
	return s.head.Iterate(func(opts engine.IterOptions) engine.Iterator {
		return &iterator{entries: s.existingCursor(opts)}
	}, opts)
}

// existingCursor returns a cursor that skips tombstones.
func (s *Store) existingCursor(opts engine.IterOptions) cursor {
	c := s.newCursor(opts)
	c.existingOnly = true
	return c
}

// Keys calls each with the keys of [lower, upper) that exist at a stamp, until it returns false. It
// reads no values.
func (s *Store) Keys(lower, upper []byte, at engine.Stamp, each func(key []byte) bool) error {
	it := s.Existing(engine.IterOptions{Lower: lower, Upper: upper, At: at, KeysOnly: true})
	defer it.Close()
	for it.Next() {
		if !each(it.Row().Key) {
			break
		}
	}
	return it.Err()
}

// Count calls each once for every key of [lower, upper) that exists at a stamp, until it returns false. Unlike
// Keys, it neither reads nor sorts long keys, unless a bound is a long key.
func (s *Store) Count(lower, upper []byte, at engine.Stamp, each func() bool) error {
	if max(len(lower), len(upper)) > int(s.head) {
		return s.Keys(lower, upper, at, func([]byte) bool { return each() })
	}
	c := s.newCursor(engine.IterOptions{Lower: lower, Upper: upper, At: at})
	for c.existingOnly = true; c.next() != nil; {
		if !each() {
			break
		}
	}
	return c.err
}

// Versions calls each with every version of the keys in [lower, upper) up to a stamp, newest first within a key.
// The size of a tombstone is 0. Versions reads only the index, so long keys and bounds are in the form of package longkey.
func (s *Store) Versions(lower, upper []byte, at engine.Stamp, each func(key []byte, stamp engine.Stamp, size int64) error) error {
	c := s.newCursor(engine.IterOptions{Lower: lower, Upper: upper, At: at, AllVersions: true})
	for e := c.next(); e != nil; e = c.next() {
		if err := each(e.key, e.stamp, int64(e.size)); err != nil {
			return err
		}
	}
	return c.err
}

// iterator adds the values and the whole keys to the entries of a cursor.
type iterator struct {
	entries cursor
	reader  *segment.Reader
	row     engine.Row
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	c := &i.entries
	for e := c.next(); e != nil; e = c.next() {
		if i.load(e) {
			return true
		}
	}
	return false
}

// load makes an entry the current row. It returns false after an error, or if the entry has become obsolete.
func (i *iterator) load(e *entry) (found bool) {
	c := &i.entries
	i.row = engine.Row{Key: e.key, Stamp: e.stamp}
	if (e.size == 0 || c.opts.KeysOnly) && len(e.key) <= int(c.store.head) {
		return true
	}
	found, c.err = i.read(e)
	return found
}

// read completes the row from the record of a verified entry. It returns false without an error if
// the entry has become obsolete and its record was collected.
func (i *iterator) read(e *entry) (bool, error) {
	s := i.entries.store
	if i.reader == nil {
		i.reader = s.takeReader()
	}
	var record segment.Record
	err := i.reader.Read(e.seq, &record)
	if errors.Is(err, segment.ErrMissing) {
		return false, s.explainMissing(e, i.entries.opts.At)
	}
	if err != nil {
		return false, s.Report(err)
	}
	if len(e.key) > int(s.head) {
		i.row.Key = keyOf(&record)
	}
	if !hasKey(&record, i.row.Key) || !bytes.Equal(s.head.Short(i.row.Key), e.key) || engine.Stamp(record.Stamp) != e.stamp {
		return false, s.lacks(e)
	}
	if e.size > 0 && !i.entries.opts.KeysOnly {
		i.row.Value = bytes.Clone(record.Value)
	}
	return true, nil
}

// explainMissing returns nil if a purge has removed an entry without affecting a read at a stamp.
func (s *Store) explainMissing(e *entry, at engine.Stamp) error {
	now := s.newCursor(engine.IterOptions{Lower: e.key, Upper: successor(e.key), At: at, AllVersions: true})
	now.from = before(e.key, e.stamp)
	if listed := now.next(); listed != nil && listed.seq == e.seq {
		return s.lacks(e)
	}
	return now.err
}

func (s *Store) lacks(e *entry) error {
	return s.fail(fmt.Errorf("%w: the segments lack record %d, which holds key %.80q at stamp %d", engine.ErrCorrupt, e.seq, e.key, e.stamp))
}

// Row implements engine.Iterator.
func (i *iterator) Row() engine.Row { return i.row }

// Err implements engine.Iterator.
func (i *iterator) Err() error { return i.entries.err }

// Close implements engine.Iterator.
func (i *iterator) Close() {
	if i.reader != nil {
		i.entries.store.returnReader(i.reader)
	}
	i.reader, i.entries.step, i.entries.done = nil, nil, true
}

// cursor walks the entries of the blocks and the write buffers in steps of at most one block.
type cursor struct {
	store *Store
	opts  engine.IterOptions
	step  []entry // the rest of the current step
	from  bound   // the start of the next step
	done  bool    // there is no next step
	last  []byte  // the key of the entry that was returned last
	err   error

	existingOnly bool    // leaves out tombstones
	merged       []entry // memory for step
	steps        int
}

func (s *Store) newCursor(opts engine.IterOptions) cursor {
	return cursor{store: s, opts: opts, from: before(opts.Lower, opts.At)}
}

// next returns the next entry, or nil at the end and after an error.
func (c *cursor) next() *entry {
	for c.err == nil {
		for len(c.step) > 0 {
			e := &c.step[0]
			c.step = c.step[1:]
			if e.stamp <= c.opts.At && (c.opts.AllVersions || !bytes.Equal(e.key, c.last)) {
				if c.last = e.key; e.size > 0 || !c.existingOnly {
					return e
				}
			}
		}
		if c.done {
			break
		}
		if c.err = c.advance(); errors.Is(c.err, errStale) {
			c.err = nil
		}
	}
	return nil
}

// advance reads the next step.
func (c *cursor) advance() error {
	v := c.store.view.Load()
	i := v.find(c.from)
	entries, err := c.entriesOf(v, i)
	if err != nil {
		return err
	}
	if err := c.store.Err(); err != nil {
		return err
	}
	if c.opts.At < c.store.floors.Load().ofRange(c.opts.Lower, c.opts.Upper) {
		return ErrPurged
	}
	end := v.limit(i)
	if upper := before(c.opts.Upper, allStamps); c.opts.Upper != nil && (end == nil || upper.compare(*end) < 0) {
		end = &upper
	}
	c.merged = c.merged[:0]
	for _, b := range v.buffers {
		end = c.takeBuffered(b, end)
	}
	c.step = within(entries, c.from, end)
	if len(c.merged) > 0 {
		c.merged = append(c.merged, c.step...)
		slices.SortFunc(c.merged, compareEntries)
		c.step = within(c.merged, c.from, end)
	}
	c.moveTo(end)
	return nil
}

// entriesOf returns the entries of block i that the cursor needs. A large delete leaves thousands of blocks without
// an existing key until the next compaction. Their lookup tables are empty, and save later cursors from reading them.
func (c *cursor) entriesOf(v *view, i int) ([]entry, error) {
	b := v.blocks[i]
	if c.existingOnly && b.lookup.allDeleted(b, c.opts.At) {
		return nil, nil
	}
	c.steps++
	known, ok := c.store.cache.get(b, c.opts.At)
	if ok {
		return known, nil
	}
	entries, err := c.store.verifyCurrent(v, i)
	if err != nil {
		return nil, err
	}
	if c.steps <= cachedStepsMax {
		c.store.cache.add(verifiedBlock{b, entries, v.later}, c.store.blockCacheBytes())
	}
	exists := false
	eachNewest(b, entries, func(e *entry) { exists = exists || e.size > 0 })
	if !exists {
		c.store.makeLookup(b, entries)
	}
	return entries, nil
}

// takeBuffered adds the entries of a buffer up to end, and returns an earlier end if they are too many.
func (c *cursor) takeBuffered(b *buffer, end *bound) *bound {
	taken := 0
	b.ascend(c.from, func(e entry) bool {
		if end != nil && end.precedes(&e) {
			return false
		}
		if taken == bufferedStepMax {
			earlier := between(&c.merged[len(c.merged)-1], &e)
			end = &earlier
			return false
		}
		c.merged = append(c.merged, e)
		taken++
		return true
	})
	return end
}

// moveTo sets the start of the next step. It skips the versions of a key that cannot be returned.
func (c *cursor) moveTo(end *bound) {
	switch {
	case end == nil:
		c.done = true
		return
	case end.below > c.opts.At:
		c.from = before(end.key, c.opts.At)
	case c.opts.AllVersions || !end.withinKey():
		c.from = *end
	default: // the version at end.below is visible, and hides the older ones
		c.from = before(successor(end.key), c.opts.At)
	}
	c.done = c.opts.Upper != nil && bytes.Compare(c.from.key, c.opts.Upper) >= 0
}

// within returns the ordered entries between two bounds.
func within(entries []entry, from bound, end *bound) []entry {
	if end != nil {
		entries = entries[:sort.Search(len(entries), func(i int) bool { return end.precedes(&entries[i]) })]
	}
	return entries[sort.Search(len(entries), func(i int) bool { return from.precedes(&entries[i]) }):]
}
