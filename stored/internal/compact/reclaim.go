package compact

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

const (
	// checkInterval is the time between two checks of the garbage and the free disk space.
	checkInterval = time.Second
	// The periodic checks pause after a rewrite has failed. Each further failure doubles the pause.
	retryPauseMin = 10 * time.Second
	retryPauseMax = 10 * time.Minute
	// rewriteFreeBytes is the free disk space below which no rewrite starts.
	rewriteFreeBytes = 4 << 20
	// mergeFreeBytes is the free disk space below which the engine is not asked to merge its tables,
	// because a merge without room stops the engine.
	mergeFreeBytes = 96 << 20
	// garbageBytesMin is the garbage that is never worth a rewrite.
	garbageBytesMin = 2 << 20
	// urgentBytesMin is the least garbage for which a full disk starts a rewrite of the whole store.
	urgentBytesMin = 8 << 20
	// bookkeepingBytesMin is the growth of the bookkeeping rows that is never worth a purge.
	bookkeepingBytesMin = 2 << 20
)

// occasion is the reason for a call of reclaim.
type occasion int

const (
	periodic occasion = iota
	afterCompaction
	onRequest // by Defragment
)

// reclaim purges the bookkeeping rows and returns disk space, as far as that is due. A rewrite that
// fails is no error unless the row store has failed.
func (c *Compactor) reclaim(ctx context.Context, why occasion) error {
	purged, err := c.purgeBookkeeping(ctx, why == onRequest)
	if err != nil || why == periodic && c.Clock.Now() < c.retryAt {
		return err
	}
	rows, compact := c.State.Rows, c.done.Load().revision
	garbage, live := rows.Garbage(compact)
	garbage -= c.residue
	urgent := why == onRequest || c.shortOfSpace(garbage)
	if urgent || garbage > live/2+garbageBytesMin {
		err = c.collect(ctx, compact)
	}
	if err == nil && (urgent || purged || why == afterCompaction) && c.free() >= mergeFreeBytes {
		err = rows.ReclaimIndex(urgent)
	}
	if err != nil && rows.Err() == nil && ctx.Err() == nil {
		c.pause = min(max(2*c.pause, retryPauseMin), retryPauseMax)
		c.retryAt = c.Clock.Now() + c.pause
		c.Log.Warn("reclaiming disk space failed; retrying after a pause or the next compaction", "pause", c.pause, "free", c.free(), "err", err)
	} else {
		c.pause = 0
	}
	return rows.Err()
}

// shortOfSpace reports whether the garbage exceeds the headroom, which is the free disk space above
// the level of the alarm. A rewrite then begins while half of the usable space is still free, so it
// can usually finish before the alarm is raised.
func (c *Compactor) shortOfSpace(garbage int64) bool {
	return garbage >= urgentBytesMin && garbage > c.free()-max(c.AmpleBytes, mergeFreeBytes)
}

// free returns the free disk space, or 0 if it cannot be read.
func (c *Compactor) free() int64 {
	free, err := c.Free()
	if err != nil {
		c.Log.Warn("reading the free disk space failed; no space is reclaimed until it can be read", "err", err)
		return 0
	}
	return free
}

// purgeBookkeeping purges the bookkeeping rows if they have grown by a quarter, or if always is true.
func (c *Compactor) purgeBookkeeping(ctx context.Context, always bool) (purged bool, err error) {
	rows := c.State.Rows
	bytes := rows.BookkeepingBytes()
	c.bookkeeping = min(c.bookkeeping, bytes)
	if !always && bytes <= c.bookkeeping+c.bookkeeping/4+bookkeepingBytesMin {
		return false, nil
	}
	if err := c.Sync(ctx, c.State.View().Log.Index); err != nil {
		return false, err
	}
	floor := rows.Synced().Stamp // every later export begins at or above it
	if err := c.Begin(ctx, floor, func() {}); err != nil {
		return false, err
	}
	if _, err := rows.PurgeBookkeeping(floor, resting(ctx)); err != nil {
		return false, err
	}
	c.bookkeeping = rows.BookkeepingBytes()
	return true, nil
}

// collect rewrites the segments that hold garbage. A new segment takes at most half of the free disk
// space, because the Raft log and the engine need the rest.
func (c *Compactor) collect(ctx context.Context, compact int64) error {
	rows := c.State.Rows
	if c.free() < rewriteFreeBytes {
		return rowstore.ErrNoRoom
	}
	if err := rows.Seal(); err != nil {
		return err
	}
	if err := c.Sync(ctx, c.State.View().Log.Index); err != nil {
		return err
	}
	err := rows.Collect(compact, func() int64 { return c.free() / 2 }, resting(ctx))
	if err == nil {
		c.residue, _ = rows.Garbage(compact)
	}
	return err
}
