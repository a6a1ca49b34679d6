package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/stored/offline"
)

// baseName is the temporary file that holds a downloaded snapshot.
const baseName = "base.db"

// Backup is one restore from a backup. After the restore, Store.Bump is the bump that was applied.
type Backup struct {
	Options
	// TempDir holds the downloaded base. The default is the directory of the result.
	TempDir string
	// Member distinguishes this restore from those of the cluster's other members. It is empty if there are none.
	Member string

	toSnapshot, bumpSettled bool
	advisedBump             int64 // for the restore of the snapshot
}

// ToDirs stages the targets before the slow newPlan, fills them, and warns if other members may have another bump.
func (o *Backup) ToDirs(ctx context.Context, newPlan func() (*backup.Plan, error), targets []install.Target) (result backup.Restored, err error) {
	replaced := o.replacedRevision(targets)
	err = o.fill(ctx, targets, func(work []*install.Work) error {
		plan, err := newPlan()
		if err == nil {
			plan.Exceed(replaced)
			result, err = o.writeMembers(ctx, plan, work...)
		}
		return err
	})
	if o.Member != "" && !o.BumpGiven && replaced == 0 && (o.Replace || o.Store.Bump > backup.BumpStep) {
		result.Warnings = append(result.Warnings, fmt.Errorf("this restore used --bump-revision=%d; all members of one cluster need the same bump", o.Store.Bump))
	}
	return result, err
}

// ToSnapshot restores into a new snapshot file.
func (o *Backup) ToSnapshot(ctx context.Context, plan *backup.Plan, file string) (backup.Restored, error) {
	temp, err := os.MkdirTemp(cmp.Or(o.TempDir, filepath.Dir(file)), "quartet-restore-")
	if err != nil {
		return backup.Restored{}, err
	}
	defer os.RemoveAll(temp)
	o.toSnapshot = true
	store := filepath.Join(temp, install.StoreDir)
	result, _, err := o.writeStore(ctx, plan, store, temp)
	if err == nil {
		o.recordBump(ctx, plan, &result)
		_, err = offline.SaveSnapshot(store, "", file, nil, daemon.NewLog("warn"), o.Progress)
	}
	return result, err
}

// Load restores the keys into an unfinished store in dir, and downloads the base into tempDir. The caller closes
// the store.
func (o Options) Load(ctx context.Context, plan *backup.Plan, dir, tempDir string) (store *offline.Import, result backup.Restored, err error) {
	o.Store.DataDir, o.Store.File = dir, filepath.Join(tempDir, baseName)
	result, err = plan.Restore(ctx, o.Store.File, func() (_ backup.Importer, err error) {
		store, err = offline.OpenImport(o.Store, daemon.NewLog("warn"), o.Progress)
		return store, err
	}, o.Progress)
	if err = cmp.Or(err, context.Cause(ctx)); err != nil && store != nil {
		return nil, result, errors.Join(err, store.Close())
	}
	return store, result, err
}

// writeMembers fills the work directories from the same base and revision.
func (o *Backup) writeMembers(ctx context.Context, plan *backup.Plan, work ...*install.Work) (first backup.Restored, err error) {
	err = o.write(work, func(w *install.Work) (offline.ImportInfo, error) {
		result, info, err := o.writeStore(ctx, plan, w.Path(install.StoreDir), cmp.Or(o.TempDir, w.Path("")))
		if w == work[0] {
			first = result
		}
		if err == nil && (result.Base != first.Base || result.Revision != first.Revision || !result.AuthTime.Equal(first.AuthTime)) {
			err = errors.New("the backup's files changed during the restore, so the members would differ; run the command again")
		}
		return info, err
	})
	if err != nil {
		return first, err
	}
	o.recordBump(ctx, plan, &first)
	return first, context.Cause(ctx)
}

// writeStore makes a finished store in dir, or a temporary one if dir is "". It fails if the user has to choose the chain.
func (o *Backup) writeStore(ctx context.Context, plan *backup.Plan, dir, tempDir string) (result backup.Restored, info offline.ImportInfo, err error) {
	temp, err := os.MkdirTemp(tempDir, "quartet-restore-")
	if err != nil {
		return result, info, err
	}
	defer os.RemoveAll(temp)
	err = o.checkChoice(ctx, plan, temp)
	if err != nil {
		return result, info, err
	}
	store, result, err := o.Load(ctx, plan, cmp.Or(dir, filepath.Join(temp, install.StoreDir)), temp)
	if err != nil {
		return result, info, err
	}
	if err := plan.RestoreAuth(ctx, &result, filepath.Join(temp, baseName), store.ReplaceAuth, o.Progress); err != nil {
		return result, info, errors.Join(err, store.Close())
	}
	o.settleBump(ctx, plan, &result)
	store.SetBump(o.Store.Bump)
	info, err = store.Finish(offline.FinishOptions{})
	return result, info, errors.Join(err, store.Close())
}
