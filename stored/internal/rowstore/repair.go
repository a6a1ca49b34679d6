package rowstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// firstWrite is the first revision that has a history row.
const firstWrite = 2

// errNeeded means that the store cannot prove that all unreadable records are obsolete.
var errNeeded = errors.New("the store may need an unreadable record")

// Retention describes the revisions that a store must be able to read.
type Retention struct {
	Compact, Revision int64
	// Floor is the stamp of the compact revision.
	Floor engine.Stamp
}

// Repair is a store with corrupt segments that was opened for one repair.
type Repair struct {
	config Config
	log    *segment.Log
	store  *Store // nil until ProveObsolete has opened the index
	proven *Retention
}

// OpenRepair reads all segments of a closed store. It needs an intact manifest.
func OpenRepair(c Config, proceed func(done, total int64) error) (*Repair, error) {
	log, err := segment.OpenCorrupt(c.FS, c.path(segmentsDir), cmp.Or(c.SegmentBytes, segment.DefaultBytes), proceed)
	if err != nil {
		return nil, err
	}
	return &Repair{config: c, log: log}, nil
}

// Close closes the files.
func (r *Repair) Close() error {
	if r.store != nil {
		return r.store.Close()
	}
	return r.log.Close()
}

// Positions returns the last checkpoint, and the latest known checkpoint before the corruption. The
// latter is zero if there is none, or if no segment is corrupt.
func (r *Repair) Positions() (last, intact engine.Position) {
	if _, corrupt := r.log.Damage(); len(corrupt) > 0 {
		intact = r.log.LastIntact().Position
	}
	return r.log.Synced().Position, intact
}

// CopyIntact fills the closed, empty store in dir with the state at the intact position.
func (r *Repair) CopyIntact(dir string) error {
	return r.log.CopyIntact(r.config.FS.PathJoin(dir, segmentsDir))
}

// ProveObsolete returns nil if a segment is corrupt, and no retained revision needs an unreadable
// record. The digests of the index prove that for all rows except the history, whose revisions must be
// consecutive. ProveObsolete may add records to the index, and changes no segment.
func (r *Repair) ProveObsolete(retention func(engine.Reader) (Retention, error), proceed func() error) (err error) {
	gaps, corrupt := r.log.Damage()
	if len(corrupt) == 0 {
		return errors.New("all blocks of the segments are intact")
	}
	if r.store, err = openOn(r.config, r.log); err != nil {
		return err
	}
	s := r.store
	if len(gaps) > 0 && gaps[len(gaps)-1].To > s.view.Load().indexed {
		return fmt.Errorf("%w: the saved index ends before it", errNeeded)
	}
	if err := s.Replay(func(int64, int64) error { return proceed() }); err != nil {
		return err
	}
	keep, err := retention(s)
	if err != nil {
		return err
	}
	err = s.eachBlock(func(b *block, entries []entry) error {
		o := b.obsolescenceAt(floors{keys: keep.Floor, bookkeeping: s.Synced().Stamp})
		for i := range entries {
			if e := &entries[i]; !o.obsolete(e) && gaps.Contain(e.seq) {
				return fmt.Errorf("%w: it holds %.80q, a row of kind %c", errNeeded, e.key[1:], e.key[0])
			}
		}
		return proceed()
	})
	if err == nil {
		err = r.checkHistory(keep, gaps)
	}
	if err == nil {
		r.proven = &keep
	}
	return err
}

// checkHistory returns nil if all history rows of the retained revisions are readable.
func (r *Repair) checkHistory(keep Retention, gaps segment.Gaps) error {
	reader, next := r.log.NewReader(), max(keep.Compact, firstWrite)
	err := reader.SeekRevision(next)
	for err == nil {
		var record segment.Record
		if err = reader.Next(&record); err != nil || record.Kind != row.PrefixHistory || record.Revision < keep.Compact {
			continue
		}
		if gaps.Contain(record.Seq+1) && mayContinue(record.Value) {
			return fmt.Errorf("%w: it follows the history of revision %d", errNeeded, record.Revision)
		}
		if record.Revision == next && !row.IsHistoryPart(keyOf(&record)) {
			next++
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	if next <= keep.Revision {
		return fmt.Errorf("%w: the history of revision %d is missing", errNeeded, next)
	}
	return nil
}

// mayContinue reports whether a history row is so large that its revision may have a further row.
func mayContinue(value []byte) bool {
	h, err := row.DecodeHistory(value)
	return err != nil || len(h.Changes) >= row.HistoryChangesMax || len(value) >= row.HistoryBytesMax
}

// Excise rewrites the corrupt segments without their obsolete records. ProveObsolete must have
// succeeded. An unreadable record may be a tombstone, so Excise first rewrites all earlier segments.
// Otherwise a rebuild of the index could revive the deleted key.
func (r *Repair) Excise(proceed func() error) error {
	if r.proven == nil {
		return errNeeded
	}
	s := r.store
	if _, err := s.Purge(r.proven.Floor, proceed); err != nil {
		return err
	}
	if _, err := s.PurgeBookkeeping(s.Synced().Stamp, proceed); err != nil {
		return err
	}
	if err := proceed(); err != nil {
		return err
	}
	_, corrupt := r.log.Damage()
	segments := r.log.Segments()
	last := slices.IndexFunc(segments, func(info segment.Info) bool { return info.ID == corrupt[len(corrupt)-1] })
	c := collection{store: s, compact: r.proven.Compact, room: func() int64 { return math.MaxInt64 }, proceed: proceed, corrupt: corrupt}
	return c.collectAll(segments[:last+1])
}
