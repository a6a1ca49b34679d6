package rowstore

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// recentBlocksMax is the number of verified blocks that are kept for the next reader.
const recentBlocksMax = 16

// errStale means that a block was replaced while it was read. The reader takes a new view.
var errStale = errors.New("rowstore: the block has changed")

// recentBlocks saves a paginated range, and the count that follows it, from verifying a block twice.
type recentBlocks struct {
	slots [recentBlocksMax]atomic.Pointer[verifiedBlock]
	next  atomic.Uint32
}

type verifiedBlock struct {
	block   *block
	entries []entry
}

// entriesOf returns the verified entries of block i. The caller must not change them.
func (s *Store) entriesOf(v *view, i int) ([]entry, error) {
	b := v.blocks[i]
	for slot := range s.recent.slots {
		if known := s.recent.slots[slot].Load(); known != nil && known.block == b {
			return known.entries, nil
		}
	}
	entries, err := s.verifyCurrent(v, i)
	if err == nil && len(entries) > 0 {
		s.recent.slots[s.recent.next.Add(1)%recentBlocksMax].Store(&verifiedBlock{b, entries})
	}
	return entries, err
}

// verifyCurrent reads block i from the engine, for a reader that does not hold writeMu.
func (s *Store) verifyCurrent(v *view, i int) ([]entry, error) {
	b := v.blocks[i]
	if b.rows == 0 {
		return nil, nil
	}
	entries, err := s.verify(b, v.limit(i))
	if now := s.view.Load(); errors.Is(err, ErrIndex) && s.Err() == nil && now.blocks[now.find(b.first)] != b {
		return nil, errStale // a purge may have removed rows that were readable in the old block
	}
	return entries, s.Report(err)
}

// verify reads the readable entries of a block from the engine and compares them with its digest.
func (s *Store) verify(b *block, limit *bound) ([]entry, error) {
	w := blockWalk{block: b, limit: limit, obsolescence: b.obsolescenceAt(b.floors), entries: make([]entry, 0, b.rows)}
	opts := engine.IterOptions{Lower: b.first.key, At: allStamps, AllVersions: true}
	err := s.withIndex(func(e engine.Engine) error {
		s.iterators.Add(1)
		defer s.iterators.Add(-1)
		if b.first.withinKey() {
			opts.Lower = successor(b.first.key)
			if b.first.below > b.floors.of(b.first.key) {
				if err := w.read(e, engine.IterOptions{Lower: b.first.key, Upper: opts.Lower, At: b.first.below - 1, AllVersions: true}); err != nil {
					return err
				}
			}
		}
		if limit != nil {
			if opts.Upper = limit.key; limit.withinKey() {
				opts.Upper = successor(limit.key)
			}
			if bytes.Compare(opts.Lower, opts.Upper) >= 0 {
				return nil
			}
		}
		return w.read(e, opts)
	})
	if err == nil && w.found != b.summary {
		err = fmt.Errorf("%w: the block at key %.80q has %d rows with digest %016x instead of %d with %016x",
			ErrIndex, b.first.key, w.found.rows, w.found.digest, b.rows, b.digest)
	}
	return w.entries, err
}

// blockWalk collects the readable entries of one block.
type blockWalk struct {
	block *block
	limit *bound
	obsolescence
	entries []entry
	found   summary
}

func (w *blockWalk) read(e engine.Engine, opts engine.IterOptions) error {
	it := e.Iterate(opts)
	defer it.Close()
	for it.Next() {
		next, ok := decodeEntry(it.Row())
		switch {
		case !ok || len(w.entries) > 0 && compareEntries(w.entries[len(w.entries)-1], next) >= 0:
			return fmt.Errorf("%w: the row of key %.80q is malformed or out of order", ErrIndex, it.Row().Key)
		case w.limit != nil && w.limit.withinKey() && w.limit.precedes(&next):
			return nil
		case next.seq >= w.block.end || w.obsolete(&next):
			continue
		}
		w.entries = append(w.entries, next)
		w.found.add(&next)
	}
	return it.Err()
}

// Scrub verifies every block of the index and all segments. It calls proceed with the number of
// bytes that it has read since the last call, and stops if proceed returns an error.
func (s *Store) Scrub(proceed func(bytes int) error) error {
	if err := s.log.Verify(proceed); err != nil {
		return s.Report(err)
	}
	s.writeMu.Lock()
	_, err := readBlocks(s.config.FS, s.config.path(blocksName))
	s.writeMu.Unlock()
	if err != nil && !errors.Is(err, ErrSpilled) {
		return s.Report(asIndexError(err))
	}
	return s.eachBlock(func(b *block, _ []entry) error { return proceed(int(b.keyBytes + b.rows*entryOverheadBytes)) })
}

// eachBlock reads all blocks from the engine in order. If blocks are joined during the walk, each
// sees some entries twice.
func (s *Store) eachBlock(each func(*block, []entry) error) error {
	for from := before(nil, allStamps); ; {
		v := s.view.Load()
		i := v.find(from)
		entries, err := s.verifyCurrent(v, i)
		if errors.Is(err, errStale) {
			continue
		}
		if err == nil {
			err = each(v.blocks[i], entries)
		}
		if err != nil || v.limit(i) == nil {
			return err
		}
		from = *v.limit(i)
	}
}
