package install

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// etcd's files receive no writes after an import, so they must not stay where etcd and backup scripts find them. They
// move to a subdirectory of the data directory, which is itself a complete data directory of etcd:
//
//  1. The database gets a second name in the work directory.
//  2. The placeholder replaces the database atomically. etcd thus never finds a directory on which it would start empty.
//  3. The snapshot files and the WAL follow.
//  4. The work directory gets a unique name.
//
// The files move one by one, because their directories may be mount points or symbolic links.
const (
	originalPrefix      = "etcd.original-"
	originalWork   Kind = originalPrefix + "unfinished"
)

// Original returns the newest directory to which etcd's files were moved, or "".
func Original(dataDir string) string {
	dirs, _ := filesys.Match(filesys.OS(), dataDir, originalPrefix+"*") // an unreadable data directory fails the start
	if len(dirs) == 0 {
		return ""
	}
	return slices.Max(dirs)
}

// HasEtcdFiles reports whether MoveEtcdFiles has anything to do.
func (p Plan) HasEtcdFiles() bool {
	s := p.State
	return s.Etcd.Transaction != 0 || etcddir.IsUnreadable(s.EtcdErr) || !missing(originalWork.In(p.Config.Etcd.DataDir))
}

// MoveEtcdFiles moves etcd's files aside, leaves the placeholder, and returns their new directory. The next start
// continues an interrupted move. The caller must know that a quorum of the members has the cluster's data.
func (p Plan) MoveEtcdFiles() (string, error) {
	c := p.Config
	now, err := etcddir.ReadFingerprint(c.Etcd)
	if err != nil {
		return "", err
	}
	if now != p.State.Etcd { // the next start must see a restore
		return "", errors.New("the files have changed since the member started")
	}
	if now.Transaction != 0 {
		err = c.replaceDatabase()
	}
	if err == nil {
		err = c.moveFiles(filepath.Join(c.Etcd.MemberDir(), "snap"), "snap", "*.snap*", "db.tmp*", "tmp*")
	}
	if err == nil {
		err = c.moveFiles(c.Etcd.WALDir, "wal", "*.wal*", "[01].tmp")
	}
	if err != nil {
		return "", err
	}
	removeEmpty(c.FS, filepath.Join(c.Etcd.MemberDir(), "wal"))
	return c.finishOriginal()
}

// originalPath returns a path below the directory "member" of the work directory.
func (c Config) originalPath(dir, name string) string {
	return filepath.Join(originalWork.In(c.Etcd.DataDir), "member", dir, name)
}

// replaceDatabase keeps etcd's database in the work directory, and then replaces it with the placeholder.
func (c Config) replaceDatabase() error {
	db, kept := filepath.Join(c.Etcd.MemberDir(), "snap", "db"), c.originalPath("snap", "db")
	if !missing(kept) && !sameFile(db, kept) { // a restore may have followed an interrupted move
		_, err := c.finishOriginal()
		if err != nil {
			return err
		}
	}
	err := c.keep(db, kept)
	if err != nil {
		return err
	}
	return filesys.ReplaceFile(c.FS, db, []byte(datadir.Placeholder))
}

// moveFiles moves the files of dir that match the patterns to the work directory's member/sub.
func (c Config) moveFiles(dir, sub string, patterns ...string) error {
	for _, pattern := range patterns {
		paths, err := filesys.Match(c.FS, dir, pattern)
		if err != nil {
			return err
		}
		for _, path := range paths {
			err = c.keep(path, c.originalPath(sub, filepath.Base(path)))
			if err != nil {
				return err
			}
			err = errors.Join(c.FS.Remove(path), durable.SyncDirIn(c.FS, dir))
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// keep atomically and durably creates a hard link to a file in the work directory, or a copy if the file is on another disk.
func (c Config) keep(from, to string) error {
	temp := to + ".partial"
	from, err := filepath.EvalSymlinks(from)
	err = errors.Join(err, c.FS.MkdirAll(filepath.Dir(to), filesys.DirMode), c.FS.RemoveAll(temp))
	if err == nil && c.FS.Link(from, temp) != nil {
		err = c.copyIfRoom(from, temp)
	}
	if err == nil {
		err = durable.RenameIn(c.FS, temp, to)
	}
	work := originalWork.In(c.Etcd.DataDir)
	return errors.Join(err, c.FS.RemoveAll(temp),
		durable.SyncDirIn(c.FS, filepath.Join(work, "member")), durable.SyncDirIn(c.FS, work), durable.SyncDirIn(c.FS, c.Etcd.DataDir))
}

// copyIfRoom copies a file, unless the copy would take more than half of the space that the running member has left.
func (c Config) copyIfRoom(from, to string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	disk, err := c.FS.GetDiskUsage(c.Etcd.DataDir)
	if err == nil && disk.AvailBytes/2 < uint64(info.Size()) {
		return fmt.Errorf("a copy of %s needs %d free bytes in %s", from, 2*info.Size(), c.Etcd.DataDir)
	}
	return copyFile(c.FS, from, to)
}

// finishOriginal gives the work directory its final name, and returns its path.
func (c Config) finishOriginal() (string, error) {
	const suffixLength = 6
	dir := c.path(originalPrefix + time.Now().UTC().Format("20060102-150405-") + rand.Text()[:suffixLength])
	return dir, durable.RenameIn(c.FS, originalWork.In(c.Etcd.DataDir), dir)
}
