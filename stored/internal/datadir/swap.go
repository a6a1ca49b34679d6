package datadir

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// A swap gives a store the index of another engine. It has these steps, and can be killed at any of them:
//
//  1. Build the new index from the segments, in <old>/to-<new>. The old engine is not opened.
//  2. Open the new index again, read all its blocks, and compare its keys with the number that the store has recorded.
//  3. Rename <old> to <new>. This commits the swap.
//  4. Replace the old index with the one in <new>/to-<new>.
//
// A start repeats step 4 if the directory to-* names the store's own engine, and then removes that directory.
const swapPrefix = "to-"

// Swap gives the closed store the engine of target, which has the same DataDir and no store. The store must not be fenced
// or have data format 1. If the swap fails before its commit, the store is unchanged. An error never wraps
// rowstore.ErrIndex, and wraps engine.ErrCorrupt only for corrupt segments.
func (d *Dir) Swap(target *Dir, proceed ProceedFunc) error {
	if err := d.prepare(); err != nil {
		return err
	}
	next := filepath.Join(d.path(""), swapPrefix+target.Engine)
	if err := d.buildIndex(target, next, proceed); err != nil {
		if errors.Is(err, rowstore.ErrIndex) { // the caller would drop the old index
			err = fmt.Errorf("the new index is unusable: %s", err.Error())
		}
		err = fmt.Errorf("swap the engine to %s (the store in %s still has %s): %w", target.Engine, d.DataDir, d.Engine, err)
		return errors.Join(err, d.disk().RemoveAll(next))
	}
	if repairs, _ := d.Repairs(); repairs != nil { // a start forgets an unreadable list too
		if err := target.SaveRepairs(repairs); err != nil {
			return err
		}
	}
	// Files with the target's name can only remain from an earlier store.
	for _, path := range []string{d.path(indexSuffix), target.path(indexSuffix), target.path(fencedSuffix)} {
		if err := d.disk().RemoveAll(path); err != nil {
			return err
		}
	}
	if err := durable.RenameIn(d.disk(), d.path(""), target.path("")); err != nil {
		return err
	}
	return errors.Join(target.Tidy(), d.disk().RemoveAll(d.path(repairsSuffix)))
}

// buildIndex leaves a verified index of target's engine in dir.
func (d *Dir) buildIndex(target *Dir, dir string, proceed ProceedFunc) error {
	building := fmt.Sprintf("converting the index from %s to %s", d.Engine, target.Engine)
	grow := func(done, total int64) error {
		return errors.Join(proceed(building, done, total), d.CheckRoom(max(d.ReserveBytes, loadSlackBytes)))
	}
	if err := grow(0, 1); err != nil {
		return err
	}
	if err := d.disk().MkdirAll(dir, filesys.DirMode); err != nil {
		return err
	}
	if err := rowstore.DropIndex(d.disk(), dir); err != nil {
		return err
	}
	config := target.rowsConfig(d.path(""))
	config.IndexDir = dir
	rows, err := rowstore.Open(config)
	if err != nil {
		return err
	}
	if err = rows.CheckManifest(); err == nil {
		err = rows.Replay(grow)
	}
	if err = errors.Join(err, rows.Close()); err != nil {
		return err
	}
	if rows, err = rowstore.Open(config); err != nil {
		return err
	}
	if err = rows.Replay(grow); err == nil {
		err = verifyIndex(rows, func(done, total int64) error { return proceed("verifying the index of "+target.Engine, done, total) })
	}
	if err == nil && rows.Synced() != (engine.Position{}) { // as in RemoveAside
		err = d.disk().RemoveAll(d.path(format1Suffix))
	}
	if err = errors.Join(err, rows.Close()); err != nil {
		return err
	}
	return errors.Join(durable.SyncDirIn(d.disk(), dir), durable.SyncDirIn(d.disk(), d.path("")))
}

// verifyIndex checks an index that was just built. The build has read every record, so the values need no second check.
func verifyIndex(rows *rowstore.Store, proceed func(done, total int64) error) error {
	view, _, err := LoadView(rows)
	if err != nil {
		return err
	}
	var found Info
	if found.Keys, found.LiveBytes, err = rows.VerifyIndex(view.Stamp, proceed); err != nil {
		return err
	}
	return found.matches(new(InfoOf(&view)))
}

// finishSwap completes a swap that was committed, and removes the files of any other.
func (d *Dir) finishSwap() error {
	dirs, err := filesys.Match(d.disk(), d.path(""), swapPrefix+"*")
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if filepath.Base(dir) == swapPrefix+d.Engine {
			if err := rowstore.MoveIndex(d.disk(), dir, d.path("")); err != nil {
				return err
			}
		}
		if err := d.disk().RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}
