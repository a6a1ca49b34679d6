package bootstrap

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// These patterns match the subdirectories that hold replaced logs. They are inside the data directory, which
// may be a mount point. Only an operator removes a kept log.
const (
	AsidePattern = "replaced-log-*"
	KeptPattern  = "kept-log-*"
)

// Replace moves any log in the directory aside, and creates a log for a member of the cluster that leader
// describes. The marker calls an old log lost until the last step, so the next start repeats an interrupted call.
//
// Unless keep is true, the old log is removed at once if the new one needs its space. A quorum of other members
// has committed the new member's row, and therefore has every committed entry of the old log.
func Replace(o raftlog.Options, leader *consensuspb.Status, member uint64, keep bool) error {
	dir := DirOf(o)
	marker, pattern := &Marker{dir: dir}, AsidePattern
	if keep {
		pattern = KeptPattern
	}
	if _, err := moveAside(o, marker, pattern); err != nil {
		return err
	}
	id, meta := joined(leader, member)
	store, err := create(o, id, meta)
	if errors.Is(err, syscall.ENOSPC) && dir.asideBytes() >= min(o.SegmentBytes, raftlog.FittedBytesMin) && dir.RemoveAside() == nil {
		store, err = create(o, id, meta)
	}
	if err != nil {
		return err
	}
	return errors.Join(marker.setLocked(stateFollowed), store.Close())
}

// asideBytes returns the size of the files that RemoveAside would remove.
func (d Dir) asideBytes() (bytes int64) {
	logs, _ := filesys.Match(d.FS, d.Path, AsidePattern) // what cannot be read counts as empty
	for _, log := range logs {
		files, _ := filesys.Match(d.FS, log, "*")
		for _, path := range files {
			if info, err := d.FS.Stat(path); err == nil {
				bytes += info.Size()
			}
		}
	}
	return bytes
}

// moveAside marks the log as lost, moves its files to a new subdirectory that matches pattern, and returns that
// subdirectory. It leaves a directory that has never had a log unmarked.
func moveAside(o raftlog.Options, marker *Marker, pattern string) (string, error) {
	disk, dir := marker.dir.FS, o.Dir
	lock, err := raftlog.Lock(o)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	names, err := disk.List(dir)
	if err != nil {
		return "", err
	}
	begun := slices.Contains(names, MarkerFile)
	names = slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasSuffix(name, ".seg") && name != EpochFile && name != SeedFile
	})
	if begun || len(names) > 0 {
		err = marker.setLocked(stateLost)
	}
	if err != nil || len(names) == 0 {
		return "", err
	}
	aside, err := filesys.MkdirTemp(disk, dir, strings.TrimSuffix(pattern, "*"))
	if err != nil {
		return "", err
	}
	slices.Sort(names)
	for _, name := range names {
		if err := disk.Rename(filepath.Join(dir, name), filepath.Join(aside, name)); err != nil {
			return "", err
		}
	}
	return aside, errors.Join(durable.SyncDirIn(disk, aside), durable.SyncDirIn(disk, dir))
}

// RemoveAside removes the logs that Replace has moved aside.
func (d Dir) RemoveAside() error {
	logs, err := filesys.Match(d.FS, d.Path, AsidePattern)
	for _, log := range logs {
		err = errors.Join(err, d.FS.RemoveAll(log))
	}
	return err
}
