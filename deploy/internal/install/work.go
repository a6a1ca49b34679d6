// Package install owns the data directory of a member. It decides what a start does with the directory, and it puts
// a new store and a new Raft log there so that no member starts on a part of them.
//
// Every installation takes the same steps:
//
//  1. Stage creates and locks a work directory inside the data directory, which may be a mount point.
//  2. The caller writes and syncs the store and the log in the work directory.
//  3. Commit moves the previous data aside, moves the new data into place, and removes the work directory.
//
// The package deletes no data outside a work directory, and only moves etcd's files (original.go). After a crash,
// Inspect reads what is left, and Decide chooses without I/O whether the start finishes the installation, repeats it
// or is refused.
package install

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Kind is a kind of installation, and the name of its work directory. Released versions have left these names on disk.
type Kind string

const (
	// Restore and Migration are commands that fill an empty directory. No server starts beside their work directories.
	Restore   Kind = datadir.UnfinishedRestore
	Migration Kind = datadir.UnfinishedMigration
	// Background is a restore beside a running, empty member. Seal turns it into sealed, which the next start commits.
	// A restore beside the data of a stopped daemon also begins as Background, and Block turns it into Restore.
	Background Kind = "restore.tmp"
	sealed     Kind = "restore.ready"
	// etcdImport is repeated by every start until the Record holds its result.
	etcdImport Kind = "etcd-import.tmp"
)

// The names of the directories with previous data begin with one of these prefixes.
const restoreAside, importAside = datadir.ReplacedPrefix, "etcd-import.replaced-"

// The directories of the store and of the Raft log, in a data directory and in a work directory.
const StoreDir, LogDir = "store", "consensus"

// installed lists the log last, so that a directory with the new log also has the new store.
var installed = []string{StoreDir, LogDir}

// Scratch returns the patterns of the entries that this package creates beside the store and the log.
func Scratch() []string {
	return []string{string(Background), string(sealed), "etcd-import.*", newLink, copiedLog, logOwner + "*"}
}

// In returns the path of the work directory in a data directory.
func (k Kind) In(dataDir string) string { return filepath.Join(dataDir, string(k)) }

func (k Kind) isCommand() bool { return k == Restore || k == Migration }

// ErrNotEmpty reports a data directory that holds more than an unfinished run of the same command.
var ErrNotEmpty = errors.New("is not empty; use another --data-dir")

// Work is a work directory. Close releases its lock.
type Work struct {
	io.Closer
	fs      filesys.FS
	dataDir string
	kind    Kind
	part    string   // that of a Target
	created []string // the directories that Stage has created, children first
}

// Stage creates and locks a work directory, or empties the one that a killed process has left.
func Stage(fs filesys.FS, dataDir string, kind Kind) (*Work, error) {
	w := &Work{fs: fs, dataDir: filepath.Clean(dataDir), kind: kind}
	entries, err := datadir.Entries(dataDir)
	if err != nil {
		return nil, err
	} else if !kind.accepts(entries) {
		return nil, fmt.Errorf("%s %w", dataDir, ErrNotEmpty)
	}
	err = w.begin()
	if err != nil {
		return nil, err
	}
	return w, nil
}

// begin creates, locks and empties the work directory.
func (w *Work) begin() error {
	err := w.create()
	if err != nil {
		return fmt.Errorf("create %s: %w", w.Path(""), err)
	}
	w.Closer, err = durable.Lock(w.Path(""))
	if err != nil {
		return fmt.Errorf("lock %s, in which another migration, restore or import may be running: %w", w.dataDir, err)
	}
	err = w.Clear() // it fails if the previous holder of the lock has committed
	if err != nil {
		return errors.Join(err, w.Close())
	}
	return nil
}

// Path returns the path of an entry of the work directory.
func (w *Work) Path(entry string) string { return filepath.Join(w.kind.In(w.dataDir), entry) }

// create makes the missing directories. A new data directory appears together with its work directory.
func (w *Work) create() error {
	for dir := w.Path(""); filepath.Dir(dir) != dir && missing(dir); dir = filepath.Dir(dir) {
		w.created = append(w.created, dir)
	}
	if !slices.Contains(w.created, w.dataDir) {
		return errors.Join(w.fs.MkdirAll(w.Path(""), filesys.DirMode), durable.SyncDirIn(w.fs, w.dataDir))
	}
	temp := w.dataDir + "." + string(w.kind)
	if err := errors.Join(w.fs.MkdirAll(w.kind.In(temp), filesys.DirMode), durable.SyncDirIn(w.fs, temp)); err != nil {
		return err
	}
	return durable.RenameIn(w.fs, temp, w.dataDir)
}

// Clear empties the work directory.
func (w *Work) Clear() error {
	entries, err := w.fs.List(w.Path(""))
	for _, entry := range entries {
		err = errors.Join(err, w.fs.RemoveAll(w.Path(entry)))
	}
	return err
}

// Withdraw removes the directories that Stage has created, if they are empty.
func (w *Work) Withdraw() { removeEmpty(w.fs, w.created...) }

// Require returns an error unless the work directory holds the entries. Another process may have removed them.
func (w *Work) Require(entries ...string) error {
	for _, entry := range entries {
		if _, err := os.Lstat(w.Path(entry)); err != nil {
			return fmt.Errorf("the prepared data is incomplete: %w", err)
		}
	}
	return nil
}

// Commit moves the staged store and log into the data directory, and removes the work directory. A command must have
// staged all that it Installs. For a sealed restore, a second call continues where a crash has stopped the first.
func (w *Work) Commit() error {
	if w.part != "" {
		return w.commitPart()
	}
	if w.kind.isCommand() {
		if err := w.Require(installed...); err != nil {
			return err
		}
	}
	staged := present(w.Path(""), installed)
	if _, err := w.moveAside(staged); err != nil {
		return err
	}
	for _, name := range staged {
		if err := durable.RenameIn(w.fs, w.Path(name), filepath.Join(w.dataDir, name)); err != nil {
			return err
		}
	}
	if w.kind.isCommand() { // a member writes its own placeholder
		if err := errors.Join(w.fs.RemoveAll(filepath.Join(w.dataDir, datadir.PlaceholderID)), WritePlaceholder(w.fs, w.dataDir)); err != nil {
			return err
		}
	}
	if err := durable.SyncDirIn(w.fs, w.dataDir); err != nil { // an earlier call may have stopped before its sync
		return err
	}
	return errors.Join(w.fs.RemoveAll(w.Path("")), durable.SyncDirIn(w.fs, w.dataDir))
}

// moveAside moves entries of the data directory into a new subdirectory, and returns its path, or "" if none of them
// exists. Even the directories of an empty member can hold files that a repair has kept.
func (w *Work) moveAside(names []string) (aside string, err error) {
	if names = present(w.dataDir, names); len(names) == 0 {
		return "", nil
	}
	prefix := restoreAside
	if w.kind == etcdImport {
		prefix = importAside
	}
	if aside, err = filesys.MkdirTemp(w.fs, w.dataDir, prefix+time.Now().Format("20060102-150405-")); err == nil {
		err = durable.SyncDirIn(w.fs, w.dataDir)
	}
	for _, name := range names {
		if err == nil {
			err = durable.RenameIn(w.fs, filepath.Join(w.dataDir, name), filepath.Join(aside, name))
		}
	}
	return aside, err
}

// Seal atomically marks a Background restore as complete.
func Seal(fs filesys.FS, dataDir string) error {
	if err := durable.SyncDirIn(fs, Background.In(dataDir)); err != nil {
		return err
	}
	return durable.RenameIn(fs, Background.In(dataDir), sealed.In(dataDir))
}

// accepts reports whether an installation may begin in a directory with these entries. A command needs a directory
// that is empty, or holds only what the same command can leave.
func (k Kind) accepts(entries []string) bool {
	other := func(entry string) bool {
		return entry != string(k) && !slices.Contains(installed, entry) && !strings.HasPrefix(entry, restoreAside)
	}
	return !k.isCommand() || len(entries) == 0 || slices.Contains(entries, string(k)) && !slices.ContainsFunc(entries, other)
}

// missing reports whether a path is known not to exist. An entry that cannot be read fails its next use.
func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, os.ErrNotExist)
}

// present returns the names that are not missing in dir.
func present(dir string, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return missing(filepath.Join(dir, name)) })
}

// removeEmpty removes the paths that are empty directories. A mount point stays.
func removeEmpty(fs filesys.FS, dirs ...string) {
	for _, dir := range dirs {
		info, err := os.Lstat(dir)
		if entries, listErr := fs.List(dir); err == nil && listErr == nil && info.IsDir() && len(entries) == 0 {
			_ = fs.Remove(dir)
		}
	}
}

// IsFailedWrite reports whether an error is that of a full or failing disk.
func IsFailedWrite(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.EIO}, errno)
}
