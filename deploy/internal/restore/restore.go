// Package restore makes the store and the Raft log of a new cluster from a snapshot or a backup. Package install puts
// them into the data directories.
package restore

import (
	"context"
	"errors"
	"slices"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/filesys"
	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored"
)

// epoch is the epoch of every restored cluster.
const epoch = 2

// Options describe a restore.
type Options struct {
	// Store needs no DataDir.
	Store stored.RestoreConfig
	// Seed is the membership. If it is nil, the first start creates the log.
	Seed     *consensusd.Seed
	Progress progress.Func
}

// DefaultOptions returns the defaults of all restores.
func DefaultOptions() Options {
	return Options{Store: stored.RestoreConfig{Engine: stored.EngineBadger, Epoch: epoch, Bump: backup.BumpStep}}
}

// Snapshot restores the file Store.File into each data directory.
func (o Options) Snapshot(ctx context.Context, dirs []string) error {
	return fillDataDirs(ctx, dirs, func(work []*install.Work) error {
		for _, w := range work {
			o.Store.DataDir = w.Path(install.StoreDir)
			info, err := stored.RestoreWithInfo(o.Store, daemon.NewLog("warn"), o.Progress)
			if err == nil {
				err = o.createLog(w, info.SeedID())
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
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

// fillDataDirs calls fill with a work directory for each data directory, and then commits all of them. After a kill,
// an interruption or a failed write, the data directories refuse a start until a restore succeeds. Other failures leave
// the directories as they were.
func fillDataDirs(ctx context.Context, dirs []string, fill func([]*install.Work) error) (err error) {
	var work []*install.Work
	for _, dir := range dirs {
		var w *install.Work
		if w, err = install.Stage(filesys.OS(), dir, install.Restore); err != nil {
			break
		}
		defer w.Close()
		work = append(work, w)
	}
	if err == nil {
		err = fill(work)
	}
	if err != nil {
		keep := ctx.Err() != nil || install.IsFailedWrite(err)
		for _, w := range slices.Backward(work) {
			if err = errors.Join(err, w.Clear()); !keep {
				w.Withdraw()
			}
		}
		return err
	}
	for _, w := range work {
		if err := w.Commit(); err != nil {
			return err
		}
	}
	return nil
}
