package bootstrap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// AsidePattern matches the subdirectories that hold replaced logs. They are inside the data directory, which
// may be a mount point.
const AsidePattern = "replaced-log-*"

// Replace moves any log in the directory aside, and creates a log for a member of the cluster that leader
// describes. The marker calls the log lost until the last step, so the next start repeats an interrupted call.
func Replace(o raftlog.Options, leader *consensuspb.Status, member uint64) error {
	marker := &Marker{dir: o.Dir}
	if err := moveAside(marker); err != nil {
		return err
	}
	id, meta := joined(leader, member)
	store, err := create(o, id, meta)
	if err != nil {
		return err
	}
	return errors.Join(marker.setLocked(stateFollowed), store.Close())
}

// moveAside marks the log as lost, and moves its files to a new subdirectory.
func moveAside(marker *Marker) error {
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
			if aside, err = os.MkdirTemp(dir, AsidePattern); err != nil {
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
