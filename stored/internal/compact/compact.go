// Package compact removes obsolete versions and reclaims their disk space, in the background.
//
// Applying a compaction only moves the compact revision C. Each store then removes the obsolete
// versions independently. A delete at C itself stays, because a watch from C must show it.
//
// # Stages of a compaction
//
//  1. Wait for a checkpoint of the compacting command. A store that loses the command in a power
//     cut must still be able to read the older revisions.
//  2. Wait until no up-to-date watcher (mvcc.Retention), state transfer or snapshot needs the obsolete
//     versions, and let the ring of the change feed read the events that it lacks. Then announce the revision
//     to readers (mvcc.State.Purging), so that a read below it returns etcd's error.
//  3. Purge the index, and notify the callers of Wait.
//  4. Rewrite the segments and merge the engine's tables, if enough of them is garbage.
//
// The work can be interrupted anywhere. The next start repeats it. All stages run on the goroutine
// that calls Run.
//
// # Work without a compaction
//
// Leases, sessions, gateways, users and the meta row change without a new revision, so a compaction
// may never cover their old versions. These bookkeeping rows are purged up to the last checkpoint
// whenever they have grown by a quarter. The garbage is also compared with the free disk space every
// second, because a disk can fill up between two compactions (reclaim.go).
package compact

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// Deps are the parts of a store that a Compactor uses.
type Deps struct {
	State *mvcc.State
	// Sync returns when a checkpoint covers an index.
	Sync func(ctx context.Context, index logid.Index) error
	// KeepEvents returns when the ring of the change feed no longer needs the history up to a compact revision.
	KeepEvents func(ctx context.Context, compact int64) error
	// Begin calls begin as soon as no export reads the state below a stamp.
	Begin func(ctx context.Context, spared engine.Stamp, begin func()) error
	// Free returns the free disk space. AmpleBytes is the free space at which the NOSPACE alarm clears.
	Free       func() (int64, error)
	AmpleBytes int64
	Clock      clock.Clock
	Log        *slog.Logger
	// Versions counts the purged versions.
	Versions prometheus.Counter
	Metrics  *Metrics
}

// Compactor purges one store.
type Compactor struct {
	Deps
	done       atomic.Pointer[progress]
	defragment chan struct{} // one token

	// The fields below belong to Run.

	// residue is what rowstore.Store.Garbage reported after the last rewrite. It is the error of that
	// estimate, so another rewrite would not gain it.
	residue int64
	// bookkeeping is the smallest size of the bookkeeping rows since their last purge.
	bookkeeping int64
	// retryAt is the end of the pause after a failed rewrite, and pause is its length.
	retryAt, pause time.Duration
}

type progress struct {
	revision int64
	next     chan struct{}
}

// New returns a Compactor that does nothing before Run.
func New(d Deps) *Compactor {
	c := &Compactor{Deps: d, defragment: make(chan struct{}, 1)}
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

// Defragment makes Run reclaim all garbage, however little there is. It does not wait.
func (c *Compactor) Defragment() {
	clock.Wake(c.defragment)
}

// Run purges after each compaction and reclaims space when that is due, until ctx ends or the row
// store fails.
func (c *Compactor) Run(ctx context.Context) error {
	tick := c.Clock.Ticker(checkInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		var err error
		if view := c.State.View(); view.Compact > c.done.Load().revision {
			if err = c.purge(ctx, view); err == nil {
				err = c.reclaim(ctx, afterCompaction)
			}
		} else {
			select {
			case <-view.CompactChanged():
			case <-c.defragment:
				err = c.reclaim(ctx, onRequest)
			case <-tick.C():
				err = c.reclaim(ctx, periodic)
			case <-ctx.Done():
			}
		}
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("remove obsolete versions: %w", err)
		}
	}
	return nil
}

// resting returns a function that lets other work have the CPU, and fails when ctx has ended.
func resting(ctx context.Context) func() error {
	return func() error {
		clock.Rest()
		return ctx.Err()
	}
}

// purge runs the first three stages of a compaction.
func (c *Compactor) purge(ctx context.Context, view *mvcc.View) error {
	if err := c.Sync(ctx, view.Log.Index); err != nil {
		return err
	}
	if err := c.State.Retention.Wait(ctx, view.Compact); err != nil {
		return err
	}
	if err := c.KeepEvents(ctx, view.Compact); err != nil {
		return err
	}
	floor, err := c.State.StampOf(view.Compact)
	if err != nil {
		return err
	}
	if err := c.Begin(ctx, c.State.Rows.Synced().Stamp, func() { c.State.Purging(view.Compact) }); err != nil {
		return err
	}
	start := time.Now()
	versions, err := c.State.Rows.Purge(floor, c.Metrics.timeSteps(resting(ctx)))
	c.Versions.Add(float64(versions))
	if err != nil {
		return err
	}
	if err := c.State.GaveUp(view.Compact); err != nil {
		return err
	}
	c.Metrics.finished(time.Since(start))
	close(c.done.Swap(&progress{view.Compact, make(chan struct{})}).next)
	c.Log.Info("finished scheduled compaction", "revision", view.Compact)
	return nil
}
