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
var ErrNoRoom = segment.ErrNoRoom

// Garbage estimates the uncompressed bytes that Collect would drop and keep, after a purge to the compact
// revision. The garbage takes at most that much disk space. It is the difference of two sizes, so its
// error grows with the store, and it can be negative.
func (s *Store) Garbage(compact int64) (garbage, live int64) {
	all := s.plainBytes(0) // first, so that concurrent appends do not count as garbage
	live = s.liveBytes(compact)
	return all - live, live
}

// liveBytes estimates the uncompressed size of the segments after Collect.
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

// collectAll rewrites consecutive segments in groups, oldest first. Each group needs one scan of the index.
// Its live sets take at most the memory of four write buffers, which by default covers 134 million
// sequence numbers.
func (c *collection) collectAll(candidates []segment.Info) error {
	s := c.store
	wordsMax := s.config.BufferBytes / 2
	for len(candidates) > 0 {
		n, words := 1, liveSetWords(candidates[0])
		for ; n < len(candidates) && words+liveSetWords(candidates[n]) <= wordsMax; n++ {
			words += liveSetWords(candidates[n])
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

	live []liveSet // of the current group, in order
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
		room := c.room()
		replaced, err := 0, ErrNoRoom
		if n := c.batch(segments, room); n > 1 || n == 1 && c.hasGarbage(segments[0]) {
			replaced, err = c.store.log.Rewrite(segments[:n], room, c.keep)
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
func (c *collection) batch(segments []segment.Info, room int64) int {
	for n, info := range segments {
		plain := c.liveAt(info.First).bytes
		if info.Revision >= c.compact {
			plain += info.HistoryBytes
		}
		room -= share(plain, uint64(info.Bytes()), uint64(info.PlainBytes()))
		if room < 0 || !c.hasGarbage(info) && info.PlainBytes() >= c.store.config.SegmentBytes/8 {
			return n
		}
	}
	return len(segments)
}

// mark scans the index and builds the live sets of some consecutive segments.
func (c *collection) mark(segments []segment.Info) error {
	c.live = make([]liveSet, len(segments))
	for i, info := range segments {
		c.live[i] = newLiveSet(info)
	}
	err := c.store.eachBlock(func(b *block, entries []entry) error {
		for i := range entries {
			e := &entries[i]
			in := sort.Search(len(segments), func(j int) bool { return segments[j].Next > e.seq })
			if in < len(segments) && e.seq >= segments[in].First {
				c.live[in].add(e.seq)
				c.live[in].bytes += e.recordBytes()
			}
		}
		return c.pace(int(b.keyBytes + b.rows*entryOverheadBytes))
	})
	for i := range c.live {
		c.live[i].finish()
	}
	return err
}

// liveAt returns the live set of the segment that holds a record of the current group.
func (c *collection) liveAt(seq uint64) *liveSet {
	return &c.live[sort.Search(len(c.live), func(i int) bool { return c.live[i].first > seq })-1]
}

func (c *collection) hasGarbage(info segment.Info) bool {
	return c.liveAt(info.First).records < info.Records || slices.Contains(c.corrupt, info.ID)
}

// keep reports whether a rewrite keeps a record.
func (c *collection) keep(r *segment.Record) (keep bool, err error) {
	if r.Kind == row.PrefixHistory {
		keep = r.Revision >= c.compact
	} else {
		keep = c.liveAt(r.Seq).has(r.Seq) || c.skipped && len(r.Value) == 0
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
