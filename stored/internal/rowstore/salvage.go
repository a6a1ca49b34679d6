package rowstore

import (
	"bytes"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/extsort"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// Verdict is what a salvage knows about the newest version of a row.
type Verdict int

const (
	// Current means that the version is readable, and that no unreadable record replaces it.
	Current Verdict = iota
	// Uncertain means that an unreadable record may have changed or deleted the row.
	Uncertain
	// Lost means that the row exists, but its newest version is unreadable.
	Lost
	// LostLong is Lost for a long key of which only the beginning is known.
	LostLong
)

// Salvage reads the newest versions of the rows of a corrupt store.
//
// It copies the readable records to a temporary store. Two sources then show what the unreadable records
// held: the blocks of the index that match their digests, and the history rows, which name the keys that
// each revision has changed. A row that neither source covers is Uncertain.
type Salvage struct {
	// Revision is the highest revision that the store is known to have reached.
	Revision int64
	// Position is that of the last checkpoint, or zero if the manifest is corrupt.
	Position engine.Position
	// Incomplete is true after Each if rows may be missing for which Each has no key.
	Incomplete bool

	readable *Store
	original *Store // has only a view and a copy of the engine, or no engine if the index is unusable

	// unindexed is the stamp of the first record that the original index lacks.
	unindexed engine.Stamp
	// lastGap is the stamp after the last unreadable record, and lastUnindexedGap is the same for the
	// records that the original index lacks. They are 0 if there is no such record.
	lastGap, lastUnindexedGap engine.Stamp
	history                   historyRun
}

// OpenSalvage reads the closed store that c describes. It writes only to the empty directory tempDir.
func OpenSalvage(c Config, tempDir string, report progress.Func) (*Salvage, error) {
	temporary := c
	temporary.Dir = c.FS.PathJoin(tempDir, "readable")
	if err := Create(c.FS, temporary.Dir); err != nil {
		return nil, err
	}
	readable, err := Open(temporary)
	if err != nil {
		return nil, err
	}
	s := &Salvage{readable: readable, original: copyIndex(c, c.FS.PathJoin(tempDir, indexDir)), unindexed: allStamps}
	readable.head = s.original.view.Load().head // both indexes must have the same order
	readable.publish(func(v *view) { v.head = readable.head })
	if err := s.read(c, tempDir, report); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// copyIndex opens a copy of the index in dir, because opening an engine changes its files.
func copyIndex(c Config, dir string) *Store {
	s := &Store{}
	s.view.Store(emptyView())
	v, err := readBlocks(c.FS, c.path(blocksName))
	if err != nil {
		return s
	}
	s.view.Store(v)
	if _, err := vfs.Clone(c.FS, c.FS, c.path(indexDir), dir); err == nil {
		if e, err := c.openIndex(dir, func(error) {}); err == nil {
			s.index = e
		}
	}
	return s
}

// Close closes the temporary files, which the caller then removes.
func (s *Salvage) Close() error {
	if s.original.index != nil {
		_ = engine.Protect(s.original.index.Close) // the copy may be corrupt
	}
	return s.readable.Close()
}

// read copies the readable records in the order of their sequence numbers, and locates the gaps.
func (s *Salvage) read(c Config, tempDir string, report progress.Func) (err error) {
	sorter := extsort.New(tempDir, extsort.RunBytes)
	defer func() { err = errors.Join(err, sorter.Close()) }()
	remains, err := segment.Salvage(c.FS, c.path(segmentsDir), func(r *segment.Record) error {
		return sorter.Add(extsort.Item{Order: r.Seq, Value: segment.Marshal(r)})
	}, func(done, total int64) { report.Report("reading the segments", done, total) })
	if err != nil {
		return err
	}
	report.Report("indexing the readable records", 0, 0)
	sorted, err := sorter.Merge()
	if err != nil {
		return err
	}
	s.Revision, s.Position, s.Incomplete = remains.Revision, remains.Position, !remains.HasManifest
	indexed, next := s.original.view.Load().indexed, uint64(0)
	// skipTo passes over absent records. Only the manifest can show that a rewrite has dropped them.
	skipTo := func(seq uint64, stamp engine.Stamp) {
		if seq > next && (seq > remains.Next || remains.Gaps.Overlap(next, seq)) {
			if s.lastGap = stamp; seq > indexed {
				s.lastUnindexedGap = stamp
			}
			s.history.interrupt()
		}
	}
	for {
		item, ok, err := sorted.Take(math.MaxUint64)
		if err != nil {
			return err
		}
		if !ok {
			skipTo(max(remains.Next, indexed), allStamps)
			return nil
		}
		if item.Order < next {
			continue
		}
		r, err := segment.Unmarshal(item.Value)
		if err != nil {
			return err
		}
		if skipTo(r.Seq, engine.Stamp(r.Stamp)); r.Seq >= indexed {
			s.unindexed = min(s.unindexed, engine.Stamp(r.Stamp))
		}
		next, s.Revision = r.Seq+1, max(s.Revision, r.Revision)
		if err := s.add(&r); err != nil {
			return err
		}
	}
}

func (s *Salvage) add(r *segment.Record) error {
	s.history.add(r)
	switch stamp := engine.Stamp(r.Stamp); {
	case r.Kind != row.PrefixHistory:
		return s.readable.importRow(engine.Row{Key: keyOf(r), Value: r.Value, Stamp: stamp})
	case stamp == s.lastGap:
		return s.addUnreadableChanges(r)
	}
	return nil
}

// addUnreadableChanges adds the changes of a history row whose own records are unreadable. It repeats a
// delete. For a put it adds a key-value of version 0, which no real put has.
func (s *Salvage) addUnreadableChanges(r *segment.Record) error {
	h, err := row.DecodeHistory(r.Value)
	if err != nil {
		return err
	}
	for _, c := range h.Changes {
		change := engine.Row{Key: row.Key(c.Key), Stamp: engine.Stamp(r.Stamp)}
		value, stamp, err := s.readable.Get(change.Key, change.Stamp)
		if err != nil && !errors.Is(err, engine.ErrNotFound) {
			return err
		}
		if stamp == change.Stamp || c.Delete && value == nil {
			continue
		}
		if !c.Delete {
			change.Value = kv.Encode(&keyspace.Item{Key: c.Key, Mod: r.Revision})
		}
		if err := s.readable.importRow(change); err != nil {
			return err
		}
	}
	return nil
}

// historyRun finds the last run of revisions whose history rows are all readable.
type historyRun struct {
	start    engine.Stamp // of the run's first revision; 0 if the run began with the empty store
	revision int64        // the run's last revision; -1 if that revision may be incomplete
	large    bool         // the previous record is a history row that may have a further part
	open     bool         // the run may have ended, because no later record confirms its last revision
}

func (h *historyRun) interrupt() {
	if h.open = true; h.large {
		h.revision = -1
	}
}

func (h *historyRun) add(r *segment.Record) {
	h.large = r.Kind == row.PrefixHistory && mayContinue(r.Value)
	switch {
	case r.Kind == row.PrefixKey:
		h.open = true
	case r.Kind == row.PrefixHistory && !row.IsHistoryPart(keyOf(r)):
		if h.revision < 0 || r.Revision != max(h.revision+1, firstWrite) {
			h.start = engine.Stamp(r.Stamp)
		}
		h.revision, h.open = r.Revision, false
	case hasKey(r, row.MetaKey()):
		meta, err := row.DecodeMeta(r.Value)
		h.open = h.open && (err != nil || meta.Revision != h.revision)
	}
}

// Each calls each with the newest version of every existing row. A lost row has no value.
func (s *Salvage) Each(each func(engine.Row, Verdict) error) error {
	it := s.readable.walk(engine.IterOptions{At: allStamps})
	defer it.Close()
	v, more := s.original.view.Load(), it.Next()
	for i := range v.blocks {
		listed, verified := s.newestOf(v, i)
		gap := s.lastGap
		if verified {
			gap = s.lastUnindexedGap
		}
		s.Incomplete = s.Incomplete || gap > 0 || s.history.open && s.unindexed != allStamps
		for {
			// found and known are the next row in the readable records and in the index. Either may be zero.
			var found engine.Row
			var known entry
			var short []byte
			if more {
				short = v.head.Short(it.Row().Key)
				if limit := v.limit(i); limit == nil || before(short, allStamps).compare(*limit) < 0 {
					found = it.Row()
				}
			}
			if len(listed) > 0 && (found.Key == nil || bytes.Compare(listed[0].key, short) <= 0) {
				if known, listed = listed[0], listed[1:]; !bytes.Equal(known.key, short) {
					found = engine.Row{}
				}
			}
			if found.Key == nil && known.key == nil {
				break
			}
			if found.Key != nil {
				more = it.Next()
			}
			if verified && known.key == nil && found.Stamp < s.unindexed {
				continue // the row was deleted, and its tombstone was purged
			}
			if err := errors.Join(it.Err(), s.judge(found, known, gap, each)); err != nil {
				return err
			}
		}
	}
	return it.Err()
}

// newestOf returns the newest entries of block i of the original index, if it matches its digest.
func (s *Salvage) newestOf(v *view, i int) (newest []entry, verified bool) {
	if s.original.index == nil {
		return nil, false
	}
	entries, err := s.original.verify(v.blocks[i], v.limit(i))
	if err != nil {
		return nil, false
	}
	eachNewest(v.blocks[i], entries, func(e *entry) { newest = append(newest, *e) })
	return newest, true
}

// judge passes one row to each, unless the row is deleted. Unknown records may lie below the stamp gap.
func (s *Salvage) judge(found engine.Row, known entry, gap engine.Stamp, each func(engine.Row, Verdict) error) error {
	unreadable := found.Key == nil || known.stamp > found.Stamp
	switch head := int(s.readable.head); {
	case unreadable && known.size == 0, !unreadable && len(found.Value) == 0:
		return nil
	case found.Key == nil && len(known.key) > head:
		return each(engine.Row{Key: known.key[:head]}, LostLong)
	case found.Key == nil:
		found.Key = known.key
	case !unreadable && found.Key[0] == row.PrefixKey:
		item, err := kv.Parse(found.Value)
		if unreadable = err != nil || item.Version == 0; !s.history.open {
			gap = min(gap, s.history.start)
		}
	}
	switch {
	case unreadable:
		return each(engine.Row{Key: found.Key}, Lost)
	case found.Stamp < gap:
		return each(found, Uncertain)
	}
	return each(found, Current)
}
