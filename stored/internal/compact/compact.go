// Package compact gives up, in the background, what a compaction made
// unreachable.
//
// Applying a compaction only moves the compact revision C. Some time later, and
// each store for itself, the versions that nobody may read any more are named to
// the engine: for each key, those below the newest one at or below C, and that
// one too if it is a tombstone older than C. A delete at C itself stays, since a
// watch from C must show it. Nothing walks the key space: the history rows below
// C name the keys that changed.
//
// # Stages
//
//  1. Wait until the compacting command is synced: a store that loses it in a
//     power cut must still be able to read what it had not given up.
//  2. Wait until no export needs what is to go, then say which revision is being
//     purged to (mvcc.State.Purging), so that readers below it know that their
//     answer may not be whole.
//  3. Walk the history below C in segments. Each segment names its versions and
//     its history rows in one Purge, with the segment's end as the floor.
//  4. Name what is gone of leases, attachments, sessions and positions.
//  5. Tell those who wait (Wait).
//
// It can be stopped anywhere: history rows that were purged are not there when
// it starts again.
package compact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// segmentChangesMax bounds the changes of one segment, and so the memory that
	// purging takes.
	segmentChangesMax = 20000
	// restEvery is how many rows are walked, or versions given up at once, before others
	// have their turn: commits wait for the latter.
	restEvery = 500
	// restEveryOther is how many rows of other kinds are walked between two rests: there may
	// be one for each key.
	restEveryOther = 5000
)

// Synced waits until a stamp is synced.
type Synced func(ctx context.Context, stamp engine.Stamp) error

// Begin calls a function as soon as nobody needs what it lets go.
type Begin func(ctx context.Context, begin func()) error

// Compactor purges one store.
type Compactor struct {
	state    *mvcc.State
	synced   Synced
	begin    Begin
	reclaim  func()
	log      *slog.Logger
	versions prometheus.Counter
	done     atomic.Pointer[progress]
}

type progress struct {
	revision int64
	next     chan struct{}
}

// New returns a Compactor that does nothing before Run. It calls reclaim after
// each compaction, when there is space to be had.
func New(state *mvcc.State, synced Synced, begin Begin, reclaim func(), log *slog.Logger, versions prometheus.Counter) *Compactor {
	c := &Compactor{state: state, synced: synced, begin: begin, reclaim: reclaim, log: log, versions: versions}
	c.done.Store(&progress{revision: -1, next: make(chan struct{})})
	return c
}

// Wait returns when what a compaction to the revision made unreachable was given
// up.
func (c *Compactor) Wait(ctx context.Context, revision int64) error {
	for {
		p := c.done.Load()
		if p.revision >= revision {
			return nil
		}
		select {
		case <-p.next:
		case <-ctx.Done():
			return errs.ErrNotReady
		}
	}
}

// Run purges after each compaction, until ctx ends. An error is the engine's.
func (c *Compactor) Run(ctx context.Context) error {
	for {
		view := c.state.View()
		if view.Compact <= c.done.Load().revision {
			select {
			case <-view.Changed():
				continue
			case <-ctx.Done():
				return nil
			}
		}
		err := c.compact(ctx, view)
		if err == nil {
			err = c.state.GaveUp(view.Compact)
		}
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("purge below revision %d: %w", view.Compact, err)
		}
		close(c.done.Swap(&progress{view.Compact, make(chan struct{})}).next)
		c.log.Info("finished scheduled compaction", "revision", view.Compact)
		c.reclaim()
	}
}

func (c *Compactor) compact(ctx context.Context, view *mvcc.View) error {
	if err := c.synced(ctx, engine.Stamp(view.CompactStamp)); err != nil {
		return err
	}
	floor, err := c.state.StampOf(ctx, view.Compact)
	if err != nil {
		return err
	}
	if err := c.begin(ctx, func() { c.state.Purging(view.Compact) }); err != nil {
		return err
	}
	purged := false
	for more := true; more; {
		var any bool
		if any, more, err = c.segment(ctx, view.Compact, floor); err != nil {
			return err
		}
		purged = purged || any
	}
	if !purged {
		return nil // done before a restart
	}
	for _, prefix := range []byte{row.PrefixAttachment, row.PrefixLease, row.PrefixMeta, row.PrefixAuth, row.PrefixSession} {
		if err := c.kind(ctx, prefix, floor); err != nil {
			return err
		}
	}
	return nil
}

// segment purges what the oldest history rows below the compact revision tell,
// and those rows.
func (c *Compactor) segment(ctx context.Context, compact int64, floor engine.Stamp) (any, more bool, err error) {
	s := segment{engine: c.state.Engine, latest: make(map[string]latest)}
	it := s.engine.Iterate(engine.IterOptions{Lower: row.HistoryKey(0), Upper: row.HistoryKey(compact), At: c.state.Committed().Stamp})
	defer it.Close()
	var history []engine.Version
	for it.Next() {
		if err := ctx.Err(); err != nil {
			return false, false, err
		}
		if s.changes >= segmentChangesMax {
			more = true
			break
		}
		r := it.Row()
		h, err := row.DecodeHistory(r.Value)
		if err != nil {
			return false, false, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
		}
		s.add(&h)
		if history = append(history, engine.Version{Key: r.Key, Stamp: r.Stamp}); len(history)%restEvery == 0 {
			clock.Rest()
		}
	}
	if err := it.Err(); err != nil {
		return false, false, err
	}
	if err := s.nameTombstones(); err != nil {
		return false, false, err
	}
	s.versions = append(s.versions, history...) // last: a crash may keep the beginning, and they name the rest
	if more {
		floor = s.end
	}
	if len(s.versions) == 0 {
		return false, false, nil
	}
	return true, more, c.purge(ctx, floor, s.versions)
}

// purge gives versions up, in their order, some at a time. A tombstone must come behind what
// it hides: the way may end between the two.
func (c *Compactor) purge(ctx context.Context, floor engine.Stamp, versions []engine.Version) error {
	for some := range slices.Chunk(versions, restEvery) {
		if err := errors.Join(c.state.Engine.Purge(floor, some), ctx.Err()); err != nil {
			return err
		}
		c.versions.Add(float64(len(some)))
		clock.Rest()
	}
	return nil
}

// segment is a run of revisions being purged.
type segment struct {
	engine   engine.Engine
	latest   map[string]latest
	versions []engine.Version
	changes  int
	end      engine.Stamp // of the last revision
}

// latest is a key's last change within the segment.
type latest struct {
	stamp   engine.Stamp
	deleted bool
}

// add names the versions that a revision's changes superseded.
func (s *segment) add(h *row.History) {
	s.end = engine.Stamp(h.Stamp)
	for _, change := range h.Changes {
		s.changes++
		key := string(change.Key)
		if before, ok := s.latest[key]; ok {
			s.versions = append(s.versions, engine.Version{Key: row.Key(change.Key), Stamp: before.stamp})
		} else {
			s.versions = append(s.versions, engine.Version{Key: row.Key(change.Key), Superseded: true})
		}
		s.latest[key] = latest{s.end, change.Delete}
	}
}

// nameTombstones names the keys that the segment leaves deleted, with whatever
// is left of them from before.
func (s *segment) nameTombstones() error {
	for key, l := range s.latest {
		if !l.deleted {
			continue
		}
		versions, err := versionsOf(s.engine, row.Key([]byte(key)), l.stamp)
		if err != nil {
			return err
		}
		s.versions = append(s.versions, versions...)
	}
	return nil
}

// versionsOf are all versions of one row at or below a stamp, the oldest first.
func versionsOf(e engine.Engine, key []byte, at engine.Stamp) ([]engine.Version, error) {
	upper := append(append(make([]byte, 0, len(key)+1), key...), 0)
	it := e.Iterate(engine.IterOptions{Lower: key, Upper: upper, At: at, AllVersions: true, KeysOnly: true})
	defer it.Close()
	var all []engine.Version
	for it.Next() {
		r := it.Row()
		all = append(all, engine.Version{Key: r.Key, Stamp: r.Stamp})
	}
	slices.Reverse(all)
	return all, it.Err()
}

// kind names what is gone of a kind of rows: tombstones, whatever a newer row replaced, and
// the attachments of leases that have ended, whose tombstones must still be there.
func (c *Compactor) kind(ctx context.Context, prefix byte, floor engine.Stamp) error {
	e := c.state.Engine
	var versions []engine.Version
	it := e.Iterate(engine.IterOptions{Lower: []byte{prefix}, Upper: []byte{prefix + 1}, At: floor, AllVersions: true})
	defer it.Close()
	owners := mvcc.NewOwners(e, floor)
	defer owners.Close()
	var last []byte
	// The row's versions begin at first, the newest first; dead is a row that is gone.
	first, dead := 0, false
	for n := 1; it.Next(); n++ {
		if n%restEveryOther == 0 {
			if err := ctx.Err(); err != nil {
				return err
			}
			clock.Rest()
		}
		r := it.Row()
		newest := !bytes.Equal(r.Key, last)
		last = r.Key
		if newest {
			slices.Reverse(versions[first:])
		}
		if (newest || !dead) && len(versions) >= segmentChangesMax {
			if err := c.purge(ctx, floor, versions); err != nil {
				return err
			}
			versions, first = nil, 0
		}
		if newest {
			var err error
			if dead, err = gone(r, owners); err != nil {
				return err
			}
			first = len(versions)
		}
		if !newest || dead {
			versions = append(versions, engine.Version{Key: r.Key, Stamp: r.Stamp})
		}
	}
	if err := it.Err(); err != nil {
		return err
	}
	slices.Reverse(versions[first:])
	return c.purge(ctx, floor, versions)
}

// gone tells whether the newest version of a row at the floor is its end.
func gone(r engine.Row, owners *mvcc.Owners) (bool, error) {
	if len(r.Value) == 0 || r.Key[0] != row.PrefixAttachment {
		return len(r.Value) == 0, nil
	}
	owner, err := owners.Of(r)
	return owner == mvcc.OwnerEnded, err
}
