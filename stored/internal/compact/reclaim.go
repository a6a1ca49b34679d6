package compact

import (
	"context"
	"time"
)

const (
	// checkInterval is the time between two checks of the garbage and the free disk space.
	checkInterval = time.Second
	// retryPause is how long the periodic checks pause after a rewrite has failed.
	retryPause = 10 * time.Second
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
	if err == nil && (urgent || purged || why == afterCompaction) {
		err = rows.ReclaimIndex(urgent)
	}
	if err != nil && rows.Err() == nil && ctx.Err() == nil {
		c.Log.Warn("reclaiming disk space failed; retrying while enough of it is garbage", "err", err)
		c.retryAt = c.Clock.Now() + retryPause
	}
	return rows.Err()
}

// shortOfSpace reports whether the garbage exceeds the disk's headroom. A rewrite then begins while
// half of the usable space is still free, so it can usually finish before the alarm is raised.
func (c *Compactor) shortOfSpace(garbage int64) bool {
	if garbage < urgentBytesMin {
		return false
	}
	headroom, err := c.Headroom()
	return err != nil || garbage > headroom // collect reports that the free space cannot be read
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

// collect rewrites the segments that hold garbage.
func (c *Compactor) collect(ctx context.Context, compact int64) error {
	rows, rest := c.State.Rows, resting(ctx)
	if err := c.CheckSpace(); err != nil {
		return err
	}
	if err := rows.Seal(); err != nil {
		return err
	}
	if err := c.Sync(ctx, c.State.View().Log.Index); err != nil {
		return err
	}
	err := rows.Collect(compact, func() error {
		if err := rest(); err != nil {
			return err
		}
		return c.CheckSpace()
	})
	if err == nil {
		c.residue, _ = rows.Garbage(compact)
	}
	return err
}
