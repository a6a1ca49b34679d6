package install

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// With --wal-dir, the Raft log is in that directory's entry LogDir, and the data directory's LogDir is a symbolic link to
// it. Tools and older releases therefore find the log without the flag, and a link without a target reveals a missing disk.
//
// If --wal-dir names a copy of the linked log, the member uses the copy, unless the linked log was written later. If it
// names an empty directory, the linked log stays where it is, and a data directory that may be a copy is refused. A log
// that is only in --wal-dir is adopted, unless its own data directory still exists (owner.go).

const (
	// logCopy is the work directory in --wal-dir.
	logCopy Kind = "consensus.tmp"
	// newLink is the link before it gets its name, and copiedLog is the original of a copy while it is removed.
	newLink, copiedLog = "consensus.link", "consensus.copied"
)

// CheckLogDisk returns an error if the data directory has a link to a Raft log that is not there.
func CheckLogDisk(dataDir string) error {
	link := filepath.Join(dataDir, LogDir)
	target, err := os.Readlink(link)
	if err != nil {
		return nil // it is no link
	}
	_, err = os.Stat(link)
	if err == nil {
		return nil
	}
	return fmt.Errorf("this member's Raft log is in %s, which is missing (%w): mount its disk, or name its new place with --wal-dir. "+
		"A disk that was mounted after the first start hides the log. "+
		"If the log is permanently lost, remove the link %s and start the member, which then has to be replaced or repaired",
		target, errors.Unwrap(err), link)
}

// walEntry returns the entry of the data directory that contains --wal-dir, "." if the two are the same, or "".
func (c Config) walEntry() string {
	data, dataErr := absolute(c.Etcd.DataDir)
	wal, walErr := absolute(c.WALDir)
	rel, err := filepath.Rel(data, wal)
	if c.WALDir == "" || errors.Join(dataErr, walErr, err) != nil || !filepath.IsLocal(rel) {
		return ""
	}
	entry, _, _ := strings.Cut(rel, string(filepath.Separator))
	return entry
}

// logTarget returns the directory in which --wal-dir places the log, or "". Scripts replace and remove etcd's directory
// "member", so it never receives the log.
func (c Config) logTarget() string {
	if c.WALDir == "" || slices.Contains([]string{".", "member", LogDir, StoreDir}, c.walEntry()) || sameFile(c.WALDir, c.Etcd.DataDir) {
		return ""
	}
	return filepath.Join(c.WALDir, LogDir)
}

// logAtTarget reports whether --wal-dir holds a log.
func (c Config) logAtTarget() bool {
	target := c.logTarget()
	return target != "" && hasLogFiles(target)
}

// hasLogFiles reports whether a directory holds a log, or the files from which a restored member creates one.
func hasLogFiles(dir string) bool {
	used, err := consensusd.DirLayout().Used(dir)
	return used || err != nil // the next use of an unreadable directory fails
}

// PlaceLog carries out --wal-dir before the member opens its log, and records the owner of a linked log. A log that has
// been in use never moves. A log that is already in --wal-dir is adopted, as in etcd, so Prepare must have accepted the
// directory. The next call completes an interrupted one.
func PlaceLog(c Config, log *slog.Logger) error {
	local, target := c.path(LogDir), c.logTarget()
	var err error
	if target != "" && !sameFile(local, target) {
		err = c.linkLog(log)
	}
	stays := errors.Is(err, errLogStays) && (hasLogFiles(local) || !c.logAtTarget())
	if err != nil && !stays {
		return fmt.Errorf("place the Raft log in --wal-dir=%s: %w", c.WALDir, err)
	}
	if stays {
		log.Warn("--wal-dir is not used", "log", local, "reason", err)
	}
	linked := c.linkedLog()
	if linked != "" {
		err = c.recordOwner(local, linked, log)
		if err != nil {
			return fmt.Errorf("record the owner of the Raft log in %s: %w", linked, err)
		}
	}
	if target == "" {
		return nil
	}
	return errors.Join(c.FS.RemoveAll(c.path(newLink)), c.FS.RemoveAll(c.path(copiedLog)))
}

var errLogStays = errors.New("the Raft log stays where it is")

// linkLog makes LogDir a link to the target. The owner is recorded first, so a link never leads to a log that another
// process uses.
func (c Config) linkLog(log *slog.Logger) error {
	local, target := c.path(LogDir), c.logTarget()
	linked := isLink(local)
	switch {
	case linked && !c.logAtTarget(), !linked && !isMovable(local):
		return fmt.Errorf("%w, because it is not new; the manual says how to move it", errLogStays)
	case linked && lastWrite(local).After(lastWrite(target)) && !c.isCopy():
		return fmt.Errorf("%s leads to a Raft log that was written later than the log in %s: correct --wal-dir, or copy the log again. "+
			"If the later log belongs to another member, remove the link", local, target)
	}
	adopts := c.logAtTarget() && (linked || !hasLogFiles(local))
	err := c.createLink()
	if err == nil && !linked {
		err = c.vacate(log)
	}
	if err == nil {
		err = c.recordOwner(c.path(newLink), target, log)
	}
	if err != nil {
		return err
	}
	if adopts {
		log.Warn("this member continues with the Raft log in --wal-dir; a new member needs both directories empty", "log", target)
	}
	return durable.RenameIn(c.FS, c.path(newLink), local)
}

// lastWrite returns the latest modification time of a log's segments, in whole seconds because copies may round it.
func lastWrite(dir string) (last time.Time) {
	entries, _ := os.ReadDir(dir) // a missing log has no time
	for _, entry := range entries {
		info, err := entry.Info()
		if err == nil && filepath.Ext(entry.Name()) == ".seg" && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	return last.Truncate(time.Second)
}

// absolute is filepath.Abs without $PWD, whose symbolic links would change the meaning of "..".
func absolute(path string) (string, error) {
	if filepath.IsAbs(path) || filepath.IsLocal(path) {
		return filepath.Abs(path)
	}
	dir, err := syscall.Getwd()
	return filepath.Join(dir, path), err
}

// isMovable reports whether a log's directory is missing, or holds only the files of a log that no store has read yet.
func isMovable(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return missing(dir)
	}
	return !slices.ContainsFunc(entries, os.DirEntry.IsDir) && consensusd.Unread(dir)
}

// createLink creates newLink. The link is relative if the log is inside the data directory, which can then be moved.
func (c Config) createLink() error {
	data, dataErr := absolute(c.Etcd.DataDir)
	target, err := absolute(c.logTarget())
	if err == nil && c.walEntry() != "" {
		target, err = filepath.Rel(data, target)
	}
	err = errors.Join(err, dataErr, c.FS.MkdirAll(data, filesys.DirMode), c.FS.RemoveAll(c.path(newLink)))
	if err != nil {
		return err
	}
	err = os.Symlink(target, c.path(newLink))
	if err != nil && !IsFailedWrite(err) {
		return fmt.Errorf("%w, because the data directory cannot hold a symbolic link: %w", errLogStays, err)
	}
	return err
}

// vacate makes the target ready, and frees the name LogDir in the data directory.
func (c Config) vacate(log *slog.Logger) error {
	local := c.path(LogDir)
	if missing(local) {
		return c.createTarget()
	}
	lock, err := c.FS.Flock(filepath.Join(local, logLock))
	if err != nil {
		return err
	}
	defer lock.Close()
	if hasLogFiles(local) {
		err = c.copyLog(log)
	} else {
		err = c.createTarget()
	}
	if err == nil {
		err = c.FS.RemoveAll(c.path(copiedLog))
	}
	if err == nil {
		err = durable.RenameIn(c.FS, local, c.path(copiedLog))
	}
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("%w, because its directory is a mount point", errLogStays)
	}
	return err
}

// logLock is the file that a process locks while it uses a log.
const logLock = "LOCK"

// createTarget durably creates the directory of the log, unless it exists.
func (c Config) createTarget() error {
	if !missing(c.logTarget()) {
		return nil
	}
	return c.installLog(func(string) error { return nil })
}

// copyLog copies the log that a restore or an import has made. An earlier log in --wal-dir is moved aside. Its data
// directory first ceases to be the owner, because that directory's link will lead to the new log.
func (c Config) copyLog(log *slog.Logger) error {
	local, target := c.path(LogDir), c.logTarget()
	if !missing(target) {
		lock, err := c.FS.Flock(filepath.Join(target, logLock))
		if err != nil {
			return err
		}
		defer lock.Close()
		log.Warn("the restored data has its own Raft log; the previous log is moved aside", "to", filepath.Join(c.WALDir, restoreAside+"*"))
		err = filesys.ReplaceFile(c.FS, ownerFile(target), []byte(rand.Text()))
		if err != nil {
			return err
		}
	}
	names, err := c.FS.List(local)
	if err != nil {
		return err
	}
	return c.installLog(func(dir string) (err error) {
		for _, name := range names {
			if err == nil && name != logLock {
				err = copyFile(c.FS, filepath.Join(local, name), filepath.Join(dir, name))
			}
		}
		return err
	})
}

// installLog lets fill write a log's files, and then commits them to --wal-dir.
func (c Config) installLog(fill func(dir string) error) error {
	w, err := Stage(c.FS, c.WALDir, logCopy)
	if err != nil {
		return err
	}
	defer w.Close()
	dir := w.Path(LogDir)
	err = c.FS.MkdirAll(dir, filesys.DirMode)
	if err == nil {
		err = fill(dir)
	}
	if err == nil {
		err = durable.SyncDirIn(c.FS, dir)
	}
	if err != nil {
		return err
	}
	return w.Commit()
}

// copyFile copies a file, and syncs the copy.
func copyFile(fs filesys.FS, from, to string) error {
	source, err := fs.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	copied, err := fs.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return err
	}
	_, err = io.Copy(copied, source)
	return errors.Join(err, copied.Sync(), copied.Close())
}

func sameFile(a, b string) bool {
	first, firstErr := os.Stat(a)
	second, secondErr := os.Stat(b)
	return firstErr == nil && secondErr == nil && os.SameFile(first, second)
}
