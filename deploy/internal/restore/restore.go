// Package restore makes the store and the Raft log of a new cluster from a snapshot or a backup. Package install puts
// them into the data directories.
package restore

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

// epoch is the epoch of every restored cluster.
const epoch = 2

// Options describe a restore.
type Options struct {
	// Store needs no DataDir.
	Store offline.RestoreConfig
	// Seed is the membership. If it is nil, the first start creates the log.
	Seed     *consensusd.Seed
	Progress progress.Func
	// Replace allows data in the directories of separate daemons, and moves it aside.
	Replace bool
	// BumpGiven keeps Store.Bump. Otherwise the restore chooses a bump that exceeds every known history.
	BumpGiven bool
}

// DefaultOptions returns the defaults of all restores.
func DefaultOptions() Options {
	return Options{Store: offline.RestoreConfig{Engine: stored.EngineBadger, Epoch: epoch, Bump: backup.BumpStep}}
}

// Revisions describes a restored snapshot.
type Revisions struct {
	// Restored is the revision of the new stores, which includes Bump.
	Restored, Bump int64
	// Replaced is the highest revision that the replaced stores have served, or 0 if it is unknown.
	Replaced int64
}

// Snapshot restores the file Store.File into each target. If input is not nil, it is the file's content.
func (o Options) Snapshot(ctx context.Context, input io.Reader, targets []install.Target) (r Revisions, err error) {
	r.Replaced = o.replacedRevision(targets)
	err = o.fill(ctx, targets, func(work []*install.Work) error {
		if input != nil {
			o.Store.File = work[0].Path("snapshot.db")
			err := spool(o.Store.File, input)
			if err != nil {
				return err
			}
		}
		if r.Replaced > 0 && !o.BumpGiven {
			info, err := offline.InspectSnapshot(o.Store.File, o.Store.Unchecked, o.Progress)
			if err != nil {
				return err
			}
			o.Store.Bump = backup.BumpAbove(info.Revision, r.Replaced)
			if o.Store.Bump == backup.BumpStep && !slices.ContainsFunc(targets, mayHaveServed) {
				r.Replaced = 0 // the previous restore may have ignored the data that it replaced, or failed to read it
			}
		}
		r.Bump = o.Store.Bump
		return o.write(work, func(w *install.Work) (offline.ImportInfo, error) {
			o.Store.DataDir = w.Path(install.StoreDir)
			info, err := offline.Restore(o.Store, daemon.NewLog("warn"), o.Progress)
			r.Restored = info.Revision
			return info, err
		})
	})
	return r, err
}

// spool copies a stream to a new file, because a snapshot is read at random.
func spool(path string, input io.Reader) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, input)
	return errors.Join(err, file.Close())
}

// write stages the stores and the logs. A log needs the seed ID of a store, so the first work directory must be a store's.
func (o Options) write(work []*install.Work, writeStore func(*install.Work) (offline.ImportInfo, error)) (err error) {
	var info offline.ImportInfo
	for _, w := range work {
		if w.Installs(install.StoreDir) {
			info, err = writeStore(w)
		}
		if err == nil && w.Installs(install.LogDir) {
			err = o.createLog(w, info.SeedID())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// createLog creates the consensus directory for the restored store with the given seed ID.
func (o Options) createLog(w *install.Work, id uint64) error {
	dir := w.Path(install.LogDir)
	if o.Seed != nil {
		seed := *o.Seed
		seed.ID = id
		return consensusd.CreateLog(dir, seed, daemon.NewLog("warn"))
	}
	if err := consensusd.SetSeedID(dir, id); err != nil {
		return err
	}
	return consensusd.SetEpoch(dir, epoch)
}

// fill calls write with a work directory for each target, and then commits all of them. Previous data stays usable until
// all directories are written. After a kill, an interruption or a failed write, a directory without data refuses a start
// until a restore succeeds. Other failures leave the directories as they were, including the marks of install.Reserve.
func (o Options) fill(ctx context.Context, targets []install.Target, write func([]*install.Work) error) (err error) {
	for _, target := range targets {
		if target.Part == install.LogDir {
			err = install.CheckLog(target.Dir) // the link in a copy of a data directory leads to the original's log
		}
		if err != nil {
			return err
		}
	}
	var work []*install.Work
	replace := o.Replace || slices.ContainsFunc(targets, install.Target.Unfinished)
	for _, target := range targets {
		var w *install.Work
		w, err = target.Stage(filesys.OS(), replace)
		if err != nil {
			break
		}
		defer w.Close()
		work = append(work, w)
	}
	if err == nil {
		err = write(work)
	}
	if err != nil {
		keep := ctx.Err() != nil || install.IsFailedWrite(err)
		for _, w := range slices.Backward(work) {
			err = errors.Join(err, w.Clear())
			if !keep || !w.Blocks() {
				w.Withdraw()
			}
		}
		return err
	}
	// All directories are blocked before the first one changes, so no daemon starts on old data beside new data.
	for _, w := range work {
		err = w.Block()
		if err != nil {
			return err
		}
	}
	for _, w := range work {
		err = w.Commit()
		if err != nil {
			return err
		}
	}
	return nil
}
