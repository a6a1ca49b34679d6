package bootstrap

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/lib/durable"
)

// A repaired log passes through these subdirectories, because the data directory may be a mount point, which
// cannot be renamed. The names match AsidePattern, so a member that replaces itself removes them.
const (
	// RepairDir holds the repaired log while it is written.
	RepairDir = "replaced-log-repair.tmp"
	// repairReadyDir holds it while the old log is moved aside, and repairMovingDir while it takes that log's place.
	repairReadyDir  = "replaced-log-repair.ready"
	repairMovingDir = "replaced-log-repair.moving"
)

// InstallRepaired replaces the log by the one in RepairDir, and returns the subdirectory that keeps the old log.
// The marker calls the log lost until the last step, so no member starts on a part of the files.
func InstallRepaired(o raftlog.Options) (kept string, err error) {
	dir := DirOf(o)
	marker := &Marker{dir: dir}
	err = marker.setLocked(stateLost)
	if err == nil {
		err = durable.RenameIn(dir.FS, filepath.Join(o.Dir, RepairDir), filepath.Join(o.Dir, repairReadyDir))
	}
	if err == nil {
		kept, err = FinishRepair(o)
	}
	if err != nil {
		return "", err
	}
	return kept, marker.setLocked(stateFollowed)
}

// FinishRepair moves the files that InstallRepaired has yet to move. It does nothing unless such a call has begun.
func FinishRepair(o raftlog.Options) (kept string, err error) {
	dir := DirOf(o)
	ready, moving := filepath.Join(o.Dir, repairReadyDir), filepath.Join(o.Dir, repairMovingDir)
	_, err = dir.FS.Stat(ready)
	if err == nil {
		kept, err = moveAside(o, &Marker{dir: dir}, KeptPattern)
		if err == nil {
			err = durable.RenameIn(dir.FS, ready, moving)
		}
		if err != nil {
			return "", err
		}
	}
	names, err := dir.FS.List(moving)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	for _, name := range names {
		if err == nil && name != "LOCK" {
			err = durable.RenameIn(dir.FS, filepath.Join(moving, name), filepath.Join(o.Dir, name))
		}
	}
	if err != nil {
		return "", err
	}
	return kept, dir.FS.RemoveAll(moving)
}
