package rowstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// keyChunkBytes is the size of the allocations that hold the keys of a verified block.
const keyChunkBytes = 4 << 10

// errStale means that a block was replaced while it was read. The reader takes a new view.
var errStale = errors.New("rowstore: the block has changed")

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
	lower, upper := b.first.key, []byte(nil)
	err := s.withIndex(func(e engine.Engine) error {
		s.iterators.Add(1)
		defer s.iterators.Add(-1)
		if b.first.withinKey() {
			lower = successor(b.first.key)
			if b.first.below > b.floors.of(b.first.key) {
				if err := w.read(e, b.first.key, lower, b.first.below-1); err != nil {
					return err
				}
			}
		}
		if limit != nil {
			if upper = limit.key; limit.withinKey() {
				upper = successor(limit.key)
			}
			if bytes.Compare(lower, upper) >= 0 {
				return nil
			}
		}
		return w.read(e, lower, upper, allStamps)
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
	keys    []byte // the memory of the last keys
}

// read adds the readable entries of one scan.
func (w *blockWalk) read(e engine.Engine, lower, upper []byte, at engine.Stamp) error {
	var malformed error
	var key []byte
	err := e.Scan(lower, upper, at, func(r engine.Row) bool {
		if !bytes.Equal(r.Key, key) {
			key = w.keep(r.Key)
		}
		r.Key = key
		next, ok := decodeEntry(r)
		switch {
		case !ok || len(w.entries) > 0 && compareEntries(w.entries[len(w.entries)-1], next) >= 0:
			malformed = fmt.Errorf("%w: the row of key %.80q is malformed or out of order", ErrIndex, key)
			return false
		case w.limit != nil && w.limit.withinKey() && w.limit.precedes(&next):
			return false
		case next.seq < w.block.end && !w.obsolete(&next):
			w.entries = append(w.entries, next)
			w.found.add(&next)
		}
		return true
	})
	return cmp.Or(malformed, err)
}

// keep copies a key out of the engine's memory. Many short keys share one allocation.
func (w *blockWalk) keep(key []byte) []byte {
	if len(key) > cap(w.keys)-len(w.keys) {
		w.keys = make([]byte, 0, max(len(key), keyChunkBytes))
	}
	w.keys = append(w.keys, key...)
	return slices.Clip(w.keys[len(w.keys)-len(key):])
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
