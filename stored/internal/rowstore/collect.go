package rowstore

import (
	"errors"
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

// ErrNoRoom is returned by Collect if the free disk space is too small to rewrite some segments.
var ErrNoRoom = errors.New("the disk has too little free space to rewrite some segments")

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
// revision. It calls proceed from time to time, and stops if proceed returns an error.
//
// Before each new segment, Collect calls room for the most bytes that it may write. It passes over the
// segments that do not fit, and returns to them if the others have freed space. It returns ErrNoRoom
// if some remain. An error for lack of space leaves the store usable.
func (s *Store) Collect(compact int64, room func() int64, proceed func() error) error {
	s.purgeMu.Lock()
	defer s.purgeMu.Unlock()
	for {
		c := collection{store: s, compact: compact, room: room, proceed: proceed}
		before := room()
		if err := c.run(); err != nil || !c.skipped {
			return err
		}
		if room()-before < s.config.SegmentBytes/32 {
			return ErrNoRoom
		}
	}
}

// run makes one pass over the segments.
func (c *collection) run() error {
	s, compact := c.store, c.compact
	if err := s.Err(); err != nil {
		return err
	}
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
	return c.collectAll(candidates)
}

// collectAll rewrites consecutive segments in groups, oldest first.
func (c *collection) collectAll(candidates []segment.Info) error {
	s := c.store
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

// collection is one pass of Collect.
type collection struct {
	store   *Store
	compact int64
	room    func() int64
	proceed func() error
	read    int      // bytes since proceed was called
	corrupt []uint64 // the IDs of segments that are rewritten even without garbage

	live      []uint64         // the ordered addresses that the index has for the current segments
	liveBytes map[uint64]int64 // estimates their records, by the ID of the segment
	roomLeft  int64            // of the current rewrite
	// skipped is true once a segment with garbage was passed over. That segment may hold a version
	// that only a later tombstone hides from a rebuild, so all later tombstones must stay.
	skipped bool
}

// collect rewrites those of some consecutive segments that hold garbage or are small.
func (c *collection) collect(segments []segment.Info) error {
	if err := c.mark(segments); err != nil {
		return err
	}
	for len(segments) > 0 {
		c.roomLeft = c.room()
		replaced, err := 0, ErrNoRoom
		if n := c.batch(segments); n > 1 || n == 1 && c.hasGarbage(segments[0]) {
			replaced, err = c.store.log.Rewrite(segments[:n], c.keep)
		}
		if errors.Is(err, ErrNoRoom) {
			replaced, c.skipped = 1, c.skipped || c.hasGarbage(segments[0])
		} else if err != nil {
			return err
		}
		segments = segments[replaced:]
	}
	return nil
}

// batch returns how many of the first segments are worth a rewrite and are expected to fit.
func (c *collection) batch(segments []segment.Info) int {
	bytes := int64(0)
	for n, info := range segments {
		if bytes += c.liveBytes[info.ID]; info.Revision >= c.compact {
			bytes += info.HistoryBytes
		}
		if bytes > c.roomLeft || !c.hasGarbage(info) && info.Bytes() >= c.store.config.SegmentBytes/8 {
			return n
		}
	}
	return len(segments)
}

// mark finds the records of some consecutive segments that the index needs.
func (c *collection) mark(segments []segment.Info) error {
	c.live, c.liveBytes = c.live[:0], make(map[uint64]int64, len(segments))
	from, to := segments[0].First, segments[len(segments)-1].Next
	err := c.store.eachBlock(func(b *block, entries []entry) error {
		for i := range entries {
			if e := &entries[i]; e.seq >= from && e.seq < to {
				in := sort.Search(len(segments), func(j int) bool { return segments[j].Next > e.seq })
				c.live = append(c.live, e.seq)
				c.liveBytes[segments[in].ID] += e.recordBytes()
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
	return int64(to-from) < info.Records || slices.Contains(c.corrupt, info.ID)
}

// keep reports whether a rewrite keeps a record. It returns ErrNoRoom if the kept records exceed the
// room, which the estimate of batch cannot rule out.
func (c *collection) keep(r *segment.Record) (keep bool, err error) {
	if r.Kind == row.PrefixHistory {
		keep = r.Revision >= c.compact
	} else {
		_, keep = slices.BinarySearch(c.live, r.Seq)
		keep = keep || c.skipped && len(r.Value) == 0
	}
	if keep {
		if c.roomLeft -= int64(max(len(r.Name), len(r.Value)) + recordOverheadBytes); c.roomLeft < 0 {
			return false, ErrNoRoom
		}
	}
	return keep, c.pace(len(r.Name) + len(r.Value))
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
