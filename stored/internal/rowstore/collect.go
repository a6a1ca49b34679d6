package rowstore

import (
	"slices"
	"sort"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

const (
	// indexRowBytes estimates what a row takes in the engine besides its key.
	indexRowBytes = 32
	// indexSlackBytes is what an engine's write-ahead files take, whatever it holds.
	indexSlackBytes = 16 << 20
	// proceedBytes is how much Collect reads between two calls of proceed.
	proceedBytes = 4 << 20
)

// Garbage estimates the bytes of the segments that Collect would drop and keep, after a purge to the
// compact revision. The garbage is the difference of two sizes, so its error grows with the store, and
// it can be negative.
func (s *Store) Garbage(compact int64) (garbage, live int64) {
	all := s.segmentBytes() // first, so that concurrent appends do not count as garbage
	live = s.liveBytes(compact)
	return all - live, live
}

// liveBytes estimates what the segments would take after Collect.
func (s *Store) liveBytes(compact int64) int64 {
	v := s.view.Load()
	// The value of a user's key contains the key. Other rows have short values.
	live := max(v.valueBytes, v.keyBytes) + v.rows*recordOverheadBytes
	for _, b := range v.buffers {
		live += b.recordBytes.Load()
	}
	previous := int64(0)
	for _, info := range s.log.Segments() {
		if info.Revision >= compact {
			live += share(info.HistoryBytes, uint64(info.Revision-max(compact, previous)), uint64(info.Revision-previous))
		}
		previous = info.Revision
	}
	return live
}

func share(bytes int64, part, whole uint64) int64 {
	return int64(float64(bytes) * float64(part) / float64(max(whole, 1)))
}

// Seal ends the last segment, so that Collect can rewrite it after the next checkpoint.
func (s *Store) Seal() error {
	if err := s.Err(); err != nil {
		return err
	}
	return s.fail(s.log.Seal())
}

// Collect rewrites the segments without the purged versions and without the history below the compact
// revision. It calls proceed from time to time, and stops if proceed returns an error. An error for
// lack of space leaves the store usable.
func (s *Store) Collect(compact int64, proceed func() error) error {
	s.purgeMu.Lock()
	defer s.purgeMu.Unlock()
	if err := s.Err(); err != nil {
		return err
	}
	c := collection{store: s, compact: compact, proceed: proceed}
	indexed, err := s.saveIndexed() // see Replay
	if err != nil {
		return err
	}
	var candidates []segment.Info
	for _, info := range s.log.Rewritable() {
		if info.Next > indexed {
			break
		}
		if candidates = append(candidates, info); info.Revision > compact && info.Next >= s.bookkeepingEnd {
			break // all later records are above the floors
		}
	}
	// The addresses of the live records take at most as much memory as two write buffers.
	recordsMax := s.config.BufferBytes / 4
	for len(candidates) > 0 {
		n, records := 1, candidates[0].Records
		for ; n < len(candidates) && records+candidates[n].Records <= recordsMax; n++ {
			records += candidates[n].Records
		}
		if err := c.collect(candidates[:n]); err != nil {
			return s.Report(err)
		}
		candidates = candidates[n:]
	}
	return nil
}

// collection is one run of Collect.
type collection struct {
	store   *Store
	compact int64
	proceed func() error
	read    int      // bytes since proceed was called
	live    []uint64 // the ordered addresses that the index has for the current segments
}

// collect rewrites those of some consecutive segments that hold garbage or are small.
func (c *collection) collect(segments []segment.Info) error {
	if err := c.mark(segments[0].First, segments[len(segments)-1].Next); err != nil {
		return err
	}
	for len(segments) > 0 {
		n := 0
		for n < len(segments) && (c.hasGarbage(segments[n]) || segments[n].Bytes() < c.store.config.SegmentBytes/8) {
			n++
		}
		if n == 0 || n == 1 && !c.hasGarbage(segments[0]) {
			segments = segments[1:]
			continue
		}
		replaced, err := c.store.log.Rewrite(segments[:n], c.keep)
		if err != nil {
			return err
		}
		segments = segments[replaced:]
	}
	return nil
}

// mark finds the addresses in [from, to) that the index needs.
func (c *collection) mark(from, to uint64) error {
	c.live = c.live[:0]
	err := c.store.eachBlock(func(b *block, entries []entry) error {
		for i := range entries {
			if seq := entries[i].seq; seq >= from && seq < to {
				c.live = append(c.live, seq)
			}
		}
		return c.pace(int(b.keyBytes + b.rows*entryOverheadBytes))
	})
	slices.Sort(c.live)
	c.live = slices.Compact(c.live)
	return err
}

func (c *collection) hasGarbage(info segment.Info) bool {
	from := sort.Search(len(c.live), func(i int) bool { return c.live[i] >= info.First })
	to := sort.Search(len(c.live), func(i int) bool { return c.live[i] >= info.Next })
	return int64(to-from) < info.Records
}

func (c *collection) keep(r *segment.Record) (bool, error) {
	err := c.pace(len(r.Name) + len(r.Value))
	if r.Kind == row.PrefixHistory {
		return r.Revision >= c.compact, err
	}
	_, live := slices.BinarySearch(c.live, r.Seq)
	return live, err
}

func (c *collection) pace(bytes int) error {
	if c.read += bytes; c.read < proceedBytes {
		return nil
	}
	c.read = 0
	return c.proceed()
}

// ReclaimIndex makes the engine merge its tables if they are out of proportion, or if always is true.
func (s *Store) ReclaimIndex(always bool) error {
	v := s.view.Load()
	if !always && s.indexBytes() <= 2*(v.keyBytes+v.rows*indexRowBytes)+indexSlackBytes {
		return nil
	}
	return s.Report(s.withIndex(engine.Reclaim))
}
