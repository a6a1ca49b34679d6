package offline

import (
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

// restoredRevisionMax leaves a restored cluster half of the int64 range for new revisions.
const restoredRevisionMax = 1 << 62

// RestoreOptions select a snapshot and the revisions of the new store. See stored.RestoreConfig.
type RestoreOptions struct {
	File      string
	Unchecked bool
	Epoch     uint64
	Bump      int64
}

// InspectSnapshot reads and checks a whole snapshot.
func InspectSnapshot(path string, unchecked bool, report progress.Func) (etcdfile.Info, error) {
	f, err := etcdfile.Open(path, unchecked, report)
	if err != nil {
		return etcdfile.Info{}, err
	}
	info, err := f.Info()
	return info, errors.Join(err, f.Close())
}

// Restore creates the store of a new cluster from a snapshot. After a failed write it leaves the
// unfinished store, so that no empty store starts in the directory. A corrupt snapshot leaves no store.
func Restore(d *datadir.Dir, c RestoreOptions, report progress.Func) (result etcdfile.Result, err error) {
	i := &Import{options: c}
	if err = i.load(d, report); err == nil {
		result, err = i.finish(etcdfile.FinishOptions{SnapshotOnly: true})
	}
	if errors.Is(err, etcdfile.ErrNotASnapshot) {
		err = errors.Join(err, i.Close())
	} else if i.target != nil {
		err = errors.Join(err, i.target.Close())
	}
	return result, err
}

// Import is an unfinished store in a locked directory. See stored.Import.
type Import struct {
	*etcdfile.Restorer
	options RestoreOptions
	target  *datadir.Unfinished
}

// OpenImport loads a snapshot into a new, unfinished store.
func OpenImport(d *datadir.Dir, c RestoreOptions, report progress.Func) (*Import, error) {
	i := &Import{options: c}
	if err := i.load(d, report); err != nil {
		return nil, errors.Join(err, i.Close())
	}
	return i, nil
}

// load verifies the snapshot's checksum and the options before it changes the directory.
func (i *Import) load(d *datadir.Dir, report progress.Func) (err error) {
	f, err := etcdfile.Open(i.options.File, i.options.Unchecked, report)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Summary()
	if err != nil {
		return err
	}
	if err := i.checkBump(info.Revision); err != nil {
		return err
	}
	if i.target, err = d.BeginRestore(info.Bytes); err != nil {
		return err
	}
	i.Restorer, err = f.Restore(info, i.target.Rows)
	return err
}

// SetBump replaces RestoreOptions.Bump.
func (i *Import) SetBump(bump int64) { i.options.Bump = bump }

func (i *Import) checkBump(revision int64) error {
	switch bump := i.options.Bump; {
	case bump < 0:
		return fmt.Errorf("--bump-revision=%d: the value must not be negative", bump)
	case bump > restoredRevisionMax-revision:
		return fmt.Errorf("--bump-revision=%d: the snapshot is at revision %d, and a restored revision must not exceed %d", bump, revision, int64(restoredRevisionMax))
	}
	return nil
}

// ReplaceAuth replaces the users, the roles and the authentication settings with those of a snapshot.
func (i *Import) ReplaceAuth(path string) error {
	f, err := etcdfile.Open(path, i.options.Unchecked, nil)
	if err != nil {
		return err
	}
	return errors.Join(i.Restorer.ReplaceAuth(f), f.Close())
}

// Finish completes the store and unlocks the directory.
func (i *Import) Finish(shared bool, compact int64) (etcdfile.Result, error) {
	return i.finish(etcdfile.FinishOptions{Shared: shared, Compact: compact})
}

func (i *Import) finish(o etcdfile.FinishOptions) (etcdfile.Result, error) {
	if err := i.checkBump(i.Revision()); err != nil {
		return etcdfile.Result{}, err
	}
	o.Epoch, o.Bump = i.options.Epoch, i.options.Bump
	result, err := i.Restorer.Finish(o)
	if err == nil {
		err = i.target.Commit()
	}
	if err != nil {
		return etcdfile.Result{}, err
	}
	return result, nil
}

// Close removes the store, unless Finish has succeeded.
func (i *Import) Close() error {
	if i.target == nil {
		return nil
	}
	return i.target.Discard()
}
