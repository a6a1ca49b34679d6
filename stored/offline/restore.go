package offline

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

// restoredRevisionMax leaves a restored cluster half of the int64 range for new revisions.
const restoredRevisionMax = 1 << 62

// RestoreConfig holds the options of Restore and OpenImport.
type RestoreConfig struct {
	// File is a snapshot of etcd or Quartet. Unchecked accepts a file that does not end with a
	// checksum, such as a database copied from etcd's data directory.
	File      string
	Unchecked bool
	// DataDir and Engine are the values that the store will be started with. DataDir must not hold
	// a store. An empty Engine selects Badger.
	DataDir, Engine string
	// Epoch is the epoch of the new cluster's log.
	Epoch uint64
	// Bump is added to the snapshot's revision, and all earlier revisions are compacted. 0 keeps the
	// snapshot's revision and history.
	Bump int64
}

// ImportInfo describes the store that Restore or an Import has created.
type ImportInfo struct{ etcdfile.Result }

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
func Restore(c RestoreConfig, log *slog.Logger, report progress.Func) (result ImportInfo, err error) {
	i := &Import{options: c}
	if err = i.load(log, report); err == nil {
		result, err = i.finish(etcdfile.FinishOptions{SnapshotOnly: true})
	}
	if errors.Is(err, etcdfile.ErrNotASnapshot) {
		err = errors.Join(err, i.Close())
	} else if i.target != nil {
		err = errors.Join(err, i.target.Close())
	}
	return result, err
}

// Import builds the store of a new cluster from a snapshot and the revisions after it. The store is
// unfinished until Finish succeeds, and an unfinished store never starts.
//
// An Import is not safe for concurrent use. Invalid arguments change nothing. After a failed write,
// all calls that can fail do so, and only Close is useful. Memory use grows with the number of
// leases, and by a few bytes for each stored version.
type Import struct {
	*etcdfile.Restorer
	options RestoreConfig
	target  *datadir.Unfinished
}

// OpenImport loads the snapshot c.File into a new, unfinished store. c.Bump applies at Finish. The
// Import does not use the file afterwards. The caller must call Close.
func OpenImport(c RestoreConfig, log *slog.Logger, report progress.Func) (*Import, error) {
	i := &Import{options: c}
	if err := i.load(log, report); err != nil {
		return nil, errors.Join(err, i.Close())
	}
	return i, nil
}

// load verifies the snapshot's checksum and the options before it changes the directory.
func (i *Import) load(log *slog.Logger, report progress.Func) (err error) {
	d, err := detectDir(i.options.DataDir, i.options.Engine, log)
	if err != nil {
		return err
	}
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

// SetBump replaces RestoreConfig.Bump, for a caller whose bump depends on the imported revision.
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

// FinishOptions are the options of Import.Finish.
type FinishOptions struct {
	// Shared lets stores form one cluster although they were imported from different snapshots of the
	// source. They must have the same revision, leases, users and roles. Every lease restarts with its
	// full TTL, and the quota does not count the imported history.
	Shared bool
	// Compact is the source's compact revision, or 0 if it has none. Only Shared uses it. It must not be
	// below the snapshot's compact revision. The store purges the older versions after its start.
	Compact int64
}

// Finish completes the store, makes it durable and unlocks the directory. It calls Prepare if necessary.
func (i *Import) Finish(o FinishOptions) (ImportInfo, error) {
	return i.finish(etcdfile.FinishOptions{Shared: o.Shared, Compact: o.Compact})
}

func (i *Import) finish(o etcdfile.FinishOptions) (ImportInfo, error) {
	if err := i.checkBump(i.Revision()); err != nil {
		return ImportInfo{}, err
	}
	o.Epoch = i.options.Epoch
	o.Bump = i.options.Bump
	result, err := i.Restorer.Finish(o)
	if err == nil {
		err = i.target.Commit()
	}
	if err != nil {
		return ImportInfo{}, err
	}
	return ImportInfo{result}, nil
}

// Close removes the store, unless Finish has succeeded.
func (i *Import) Close() error {
	if i.target == nil {
		return nil
	}
	return i.target.Discard()
}
