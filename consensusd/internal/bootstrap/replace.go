package bootstrap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// These patterns match the subdirectories that hold replaced logs. They are inside the data directory, which
// may be a mount point. Only an operator removes a kept log.
const (
	AsidePattern = "replaced-log-*"
	KeptPattern  = "kept-log-*"
)

// Replace moves any log in the directory aside, and creates a log for a member of the cluster that leader
// describes. The marker calls the log lost until the last step, so the next start repeats an interrupted call.
//
// Unless keep is true, the old log is removed at once if the new one needs its space. A quorum of other members
// has committed the new member's row, and therefore has every committed entry of the old log.
func Replace(o raftlog.Options, leader *consensuspb.Status, member uint64, keep bool) error {
	marker, pattern := &Marker{dir: o.Dir}, AsidePattern
	if keep {
		pattern = KeptPattern
	}
	if err := moveAside(marker, pattern); err != nil {
		return err
	}
	id, meta := joined(leader, member)
	store, err := create(o, id, meta)
	if errors.Is(err, syscall.ENOSPC) && asideBytes(o.Dir) >= o.SegmentBytes && RemoveAside(o.Dir) == nil {
		store, err = create(o, id, meta)
	}
	if err != nil {
		return err
	}
	return errors.Join(marker.setLocked(stateFollowed), store.Close())
}

// asideBytes returns the size of the files that RemoveAside would remove.
func asideBytes(dir string) (bytes int64) {
	names, _ := fs.Glob(os.DirFS(dir), AsidePattern+"/*") // the pattern is valid
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// moveAside marks the log as lost, and moves its files to a new subdirectory that matches pattern.
func moveAside(marker *Marker, pattern string) error {
	disk, dir := raftlog.OS{}, marker.dir
	if err := disk.MkdirAll(dir); err != nil {
		return err
	}
	lock, err := disk.Lock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	names, err := disk.List(dir)
	if err == nil {
		err = marker.setLocked(stateLost)
	}
	if err != nil {
		return err
	}
	aside := ""
	for _, name := range names {
		if !strings.HasSuffix(name, ".seg") && name != EpochFile && name != SeedFile {
			continue
		}
		if aside == "" {
			if aside, err = os.MkdirTemp(dir, pattern); err != nil {
				return err
			}
		}
		if err := disk.Rename(filepath.Join(dir, name), filepath.Join(aside, name)); err != nil {
			return err
		}
	}
	if aside == "" {
		return nil
	}
	return errors.Join(disk.SyncDir(aside), disk.SyncDir(dir))
}

// RemoveAside removes the logs that Replace has moved aside.
func RemoveAside(dir string) error {
	names, err := fs.Glob(os.DirFS(dir), AsidePattern)
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
	}
	return err
}
