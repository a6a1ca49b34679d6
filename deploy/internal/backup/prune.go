package backup

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// deletesMax is the number of concurrent deletions.
const deletesMax = 8

// prune keeps the newest intact base that is older than the retention period, and everything after that base. The base
// may be in an earlier chain.
func (c *chainWriter) prune(ctx context.Context) error {
	if c.config.Retention == 0 {
		return nil
	}
	if !c.olderLoaded {
		if err := c.loadOlderChains(ctx); err != nil {
			return err
		}
	}
	cutoff := time.Now().Add(-c.config.Retention)
	bases := slices.Concat(c.olderBases, c.bases)
	// A chain that was begun with a slow clock appears older than its predecessors, which must still be kept.
	if recent := slices.IndexFunc(bases, func(b baseFile) bool { return b.time.After(cutoff) }); recent >= 0 {
		bases = bases[:recent]
	}
	for _, b := range slices.Backward(bases) {
		if c.unusable[b.name()] {
			continue
		}
		if b.name() == c.pruned {
			return nil
		}
		// Every later point is about to depend on this base.
		if _, err := readBase(ctx, c.target, b, "", nil); isFileError(err) {
			c.status.errors.Inc()
			c.log.Error("reading a base failed; pruning keeps an older base", "error", err)
			c.unusable[b.name()] = true
			if b.name() == c.bases[len(c.bases)-1].name() {
				c.baseNeeded = err.Error()
			}
			continue
		} else if err != nil {
			return err
		}
		if err := c.pruneBefore(ctx, b); err != nil {
			return err
		}
		c.pruned = b.name()
		return nil
	}
	return nil
}

func (c *chainWriter) loadOlderChains(ctx context.Context) error {
	names, err := chainNames(ctx, c.target)
	if err != nil {
		return err
	}
	var bases []baseFile
	for _, name := range names {
		if name >= c.name {
			break
		}
		older, err := loadChain(ctx, c.target, name, head{})
		if err != nil {
			return err
		}
		bases = append(bases, older.bases...)
	}
	c.olderBases, c.olderLoaded, c.unusable = bases, true, map[string]bool{}
	return nil
}

// pruneBefore deletes everything that precedes the base, oldest chain first.
func (c *chainWriter) pruneBefore(ctx context.Context, keep baseFile) error {
	if err := c.lock.check(ctx); err != nil {
		return err
	}
	names, err := chainNames(ctx, c.target)
	if err != nil {
		return err
	}
	precedes := func(b baseFile) bool { return b.name() < keep.name() }
	c.olderBases, c.bases = slices.DeleteFunc(c.olderBases, precedes), slices.DeleteFunc(c.bases, precedes)
	for _, name := range names {
		if name >= keep.chain {
			break
		}
		if err := c.deleteChain(ctx, name); err != nil {
			return err
		}
	}
	kept, err := loadChain(ctx, c.target, keep.chain, c.status.currentHead())
	if err != nil {
		return err
	}
	if err := c.putManifest(ctx, keep.chain, manifest{Bases: baseNames(slices.DeleteFunc(kept.bases, precedes)), Head: kept.head}); err != nil {
		return err
	}
	return c.deleteFiles(ctx, keep)
}

func (w *Writer) deleteChain(ctx context.Context, name string) error {
	if err := w.putManifest(ctx, name, manifest{Pruned: true}); err != nil {
		return err
	}
	if err := w.deleteFiles(ctx, baseFile{chain: name, revision: math.MaxInt64}); err != nil {
		return err
	}
	return w.delete(ctx, name+manifestName)
}

// deleteFiles deletes the bases and the change files of a chain that precede the base.
func (w *Writer) deleteFiles(ctx context.Context, keep baseFile) error {
	var deletes errgroup.Group
	deletes.SetLimit(deletesMax)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	count := 0
	remove := func(name string) {
		count++
		deletes.Go(func() error {
			if err := w.delete(ctx, name); err != nil {
				fail(err)
			}
			return nil
		})
	}
	for b, err := range listBases(ctx, w.target, keep.chain) {
		if err != nil {
			fail(err)
		}
		if ctx.Err() != nil || b.name() >= keep.name() {
			break
		}
		remove(b.name())
	}
	for file, err := range listChanges(ctx, w.target, keep.chain, 0) {
		if err != nil {
			fail(err)
		}
		if ctx.Err() != nil || file.last > keep.revision {
			break
		}
		remove(file.name())
	}
	_ = deletes.Wait() // ctx holds the first error
	if ctx.Err() == nil && count > 0 {
		w.log.Info("files beyond the retention period deleted", "chain", keep.chain, "files", count)
	}
	return context.Cause(ctx)
}

func (w *Writer) delete(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := w.target.Delete(ctx, name); err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return nil
}
