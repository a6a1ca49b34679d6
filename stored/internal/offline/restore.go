package offline

import (
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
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

// Restore creates the store of a new cluster from a snapshot.
func Restore(d *datadir.Dir, c RestoreOptions, report progress.Func) (err error) {
	f, err := etcdfile.Open(c.File, c.Unchecked, report)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Info()
	if err != nil {
		return err
	}
	if c.Bump > restoredRevisionMax-info.Revision {
		return fmt.Errorf("--bump-revision=%d: the snapshot is at revision %d, and a restored revision must not exceed %d", c.Bump, info.Revision, int64(restoredRevisionMax))
	}
	if d.Engine == datadir.EngineMemory {
		return errors.New("cannot restore with the memory engine, which stores nothing on disk; choose badger or pebble")
	}
	release, err := d.Create()
	if err != nil {
		return err
	}
	defer release()
	return d.Restore(info.Bytes, func(rows *rowstore.Store) error { return f.Restore(rows, c.Epoch, c.Bump) })
}
