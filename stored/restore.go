package stored

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

// restoredRevisionMax leaves a restored cluster half of the int64 range for new revisions.
const restoredRevisionMax = 1 << 62

// RestoreConfig says what becomes of a snapshot.
type RestoreConfig struct {
	// File is a snapshot of etcd's or Quartet's. Unchecked takes one without a
	// checksum behind it, as it is when copied out of etcd's data directory.
	File      string
	Unchecked bool
	// DataDir and Engine are those that the store will be started with. DataDir must
	// hold no store.
	DataDir, Engine string
	// Epoch is that of the new cluster's log.
	Epoch uint64
	// Bump is how much later than the file's the first revision is; everything before
	// it is compacted. 0 goes on with the file's revisions and history.
	Bump int64
}

// SnapshotInfo is what a snapshot is about.
type SnapshotInfo = etcdfile.Info

// InspectSnapshot reads a whole snapshot.
func InspectSnapshot(path string, unchecked bool, report progress.Func) (SnapshotInfo, error) {
	f, err := etcdfile.Open(path, unchecked, report)
	if err != nil {
		return SnapshotInfo{}, err
	}
	info, err := f.Info()
	return info, errors.Join(err, f.Close())
}

// Restore makes the store of a new cluster of a snapshot. If it fails or is
// killed while it writes, no store starts on the directory.
func Restore(c RestoreConfig, log *slog.Logger, report progress.Func) (err error) {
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
	h := home{config: &Config{DataDir: c.DataDir, Engine: c.Engine, EngineProfile: ProfileDefault}, log: log}
	if c.Engine == EngineMemory {
		return errors.New("the memory engine keeps nothing")
	}
	release, err := h.create()
	if err != nil {
		return err
	}
	defer release()
	if _, err := os.Stat(h.dir("")); !errors.Is(err, os.ErrNotExist) {
		return errors.Join(fmt.Errorf("%s holds a store already: name another directory", c.DataDir), err)
	}
	if err := h.makeRoom(info.Bytes + info.Bytes/2); err != nil {
		return err
	}
	e, err := h.createAndOpen(h.dir(restoringSuffix))
	if err != nil {
		return err
	}
	if err := errors.Join(f.Restore(e, c.Epoch, c.Bump), e.Close()); err != nil {
		return err
	}
	return h.rename(restoringSuffix, "")
}
