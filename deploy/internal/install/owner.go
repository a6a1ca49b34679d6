package install

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// A copy of a data directory has the same link as the original, so the link does not prove that a log belongs to the
// directory. The proof is the file logOwner, which has the same content beside the link and beside the log. The content
// changes whenever the directory or the log moves. Release 0.5.0 compares the two files too, but writes only an ID.
const (
	logOwner    = "consensus.owner"
	ownerFormat = "%s %q %d %d\n" // a random ID, and the fields of a place
)

// place describes a data directory and its log.
type place struct {
	dataDir string
	// link and log are inode numbers. They survive a rename and a bind mount, but not a copy of the files.
	link, log uint64
}

// placeOf describes the present state of a link in a data directory, and of a log.
func placeOf(link, logDir string) place {
	dir, _ := absolute(filepath.Dir(link)) // an unknown path matches no record
	dir, _ = filepath.EvalSymlinks(dir)
	return place{dataDir: dir, link: inode(link), log: inode(logDir)}
}

// inode returns the inode number of a directory entry, or 0.
func inode(path string) uint64 {
	var stat syscall.Stat_t
	_ = syscall.Lstat(path, &stat) // a failure leaves 0
	return stat.Ino
}

// ownerFile returns the path of logOwner beside a link or a log.
func ownerFile(entry string) string { return filepath.Join(filepath.Dir(entry), logOwner) }

// readOwner returns the content of logOwner beside a link or a log, and the place in it. Both may be empty.
func readOwner(entry string) (content string, p place) {
	raw, _ := os.ReadFile(ownerFile(entry)) // earlier releases may have written no file
	_, _ = fmt.Sscanf(string(raw), ownerFormat, new(string), &p.dataDir, &p.link, &p.log)
	return string(raw), p
}

// linkedLog returns the log to which --wal-dir has linked the data directory, or "".
func (c Config) linkedLog() string {
	target, err := os.Readlink(c.path(LogDir))
	switch {
	case err != nil:
		return ""
	case sameFile(c.path(LogDir), c.logTarget()):
		return c.logTarget()
	case filepath.Base(target) != LogDir: // an operator has made the link
		return ""
	case filepath.IsAbs(target):
		return target
	}
	return c.path(target)
}

// CheckLog returns an error unless an offline tool may open the Raft log of a data directory. dir may also be the link.
func CheckLog(dir string) error {
	var c Config
	c.Etcd.DataDir = filepath.Clean(dir)
	if filepath.Base(dir) == LogDir && missing(c.path(LogDir)) {
		c.Etcd.DataDir = filepath.Dir(c.Etcd.DataDir)
	}
	err := CheckLogDisk(c.Etcd.DataDir)
	if err != nil {
		return err
	}
	return c.checkLog()
}

// checkLog returns an error if a start would open the log of another data directory.
func (c Config) checkLog() error {
	local := c.path(LogDir)
	switch {
	case c.logAtTarget() && (isLink(local) || !hasLogFiles(local)):
		return c.checkOwner(c.logTarget())
	case c.linkedLog() != "":
		return c.checkOwner(c.linkedLog())
	}
	return nil
}

// isCopy reports whether the link of the data directory leads to the log of another data directory.
func (c Config) isCopy() bool {
	c.WALDir = ""
	return c.checkLog() != nil
}

// checkOwner returns an error unless the data directory owns the log, or is a copy of the owner that may replace it.
func (c Config) checkOwner(logDir string) error {
	dir, local := c.Etcd.DataDir, c.path(LogDir)
	want, owner := readOwner(logDir)
	got, recorded := readOwner(local)
	now := placeOf(local, logDir)
	// Each restore keeps the log that it has replaced. Release 0.5.0 wrote an ID only then, so an ID accounts for one such log.
	replaced, _ := fs.Glob(os.DirFS(filepath.Dir(logDir)), restoreAside+"*") // the pattern is valid
	predatesUpgrade := recorded == place{} && sameFile(owner.dataDir, dir) && (len(replaced) == 0 || (len(replaced) == 1 && got != ""))
	named := sameFile(logDir, c.logTarget())
	namesOther := c.logTarget() != "" && !named
	const forCopy = "A copy of a data directory needs a copy of the log in its own --wal-dir."
	switch {
	case isLink(local) && want != "" && got != want && !predatesUpgrade:
		return fmt.Errorf("the Raft log in %s belongs to another data directory than %s: check --data-dir, --wal-dir and the mounted disks. "+
			"If a restore has replaced this directory's log, move that log back from %s. Once the log is the right one, remove %s",
			logDir, dir, filepath.Join(filepath.Dir(logDir), restoreAside+"*"), ownerFile(logDir))
	case owner.dataDir != "" && !sameFile(owner.dataDir, dir) && sameFile(filepath.Join(owner.dataDir, LogDir), logDir):
		return fmt.Errorf("the Raft log in %s belongs to the data directory %s, not to %s. %s If %[3]s replaces that directory permanently, "+
			"remove the link %[5]s", logDir, owner.dataDir, dir, forCopy, filepath.Join(owner.dataDir, LogDir))
	case named, owner.link == now.link:
		return nil
	case namesOther, owner.dataDir == now.dataDir && owner.log == now.log:
		// The original can be out of sight, for example in another container. Only --wal-dir then tells a move from a copy.
		return fmt.Errorf("%s may be a copy of the data directory that owns the Raft log in %s. %s "+
			"If it is the member's only data directory, start the member once with --wal-dir=%s", dir, logDir, forCopy, filepath.Dir(logDir))
	}
	return nil
}

// recordOwner makes the data directory with a link the owner of a log, unless another process uses the log.
func (c Config) recordOwner(link, logDir string, log *slog.Logger) error {
	want, owner := readOwner(logDir)
	got, _ := readOwner(link)
	now := placeOf(link, logDir)
	if got == want && owner == now {
		return nil
	}
	lock, err := c.FS.Flock(filepath.Join(logDir, logLock))
	if err != nil {
		return err
	}
	defer lock.Close()
	if want != "" { // a crash must not leave two different files
		err = errors.Join(c.FS.Remove(ownerFile(logDir)), durable.SyncDirIn(c.FS, filepath.Dir(logDir)))
	}
	if err != nil {
		return err
	}
	content := fmt.Appendf(nil, ownerFormat, rand.Text(), now.dataDir, now.link, now.log)
	err = filesys.ReplaceFile(c.FS, ownerFile(link), content)
	if err == nil {
		err = filesys.ReplaceFile(c.FS, ownerFile(logDir), content)
	}
	if err != nil { // a member must start on a full disk
		log.Warn("recording the owner of the Raft log failed; until the next start, a copy of the data directory can open the log", "err", err)
	}
	return nil
}

func isLink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}
