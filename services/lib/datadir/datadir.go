// Package datadir prevents a server from bootstrapping in a directory that holds other data.
//
// A server that treated such a directory as new would serve an empty keyspace with auth disabled, and
// would look healthy. Each server describes its files in a Layout and calls Check before it creates
// anything.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// ignored are the entries that file systems, file servers and desktops create in any directory.
var ignored = []string{
	"lost+found", "aquota.user", "aquota.group", ".snapshot", ".snapshots", ".zfs", ".nfs*", ".fuse_hidden*", ".rmtab", ".etab",
	"@eaDir", "#recycle", "#snapshot", "$RECYCLE.BIN", "System Volume Information", "Thumbs.db", "desktop.ini",
	".DS_Store", ".Trash*", ".fseventsd", ".Spotlight-V100", ".keep", ".gitkeep", ".gitignore",
}

// listedMax limits the number of unknown entries in an error message.
const listedMax = 5

// Layout describes the entries of a data directory as filepath.Match patterns.
type Layout struct {
	// State matches the entries that prove that the server has used the directory. If one exists,
	// the directory is accepted whatever else it holds.
	State []string
	// Scratch matches the entries that can exist before the first State entry, for example after
	// a crash during the first start.
	Scratch []string
	// Subdirs holds the layouts of subdirectories. Their entries count as the directory's own.
	Subdirs map[string]Layout
	// Shared allows entries of other programs in the directory itself, unless they hold one of the Databases.
	Shared bool
	// Databases matches the names of the files that reveal a database in a Shared directory. A pattern that begins
	// with a slash matches only in the directory itself.
	Databases []string
}

// Check returns an error if dir holds no state of the server, and has entries that may be other data. It changes
// nothing, and accepts a directory that does not exist. For a data directory of etcd the error is an *EtcdError.
func (l Layout) Check(dir string) error {
	used, unknown, err := l.scan(dir)
	if !l.Shared && HasPlaceholder(dir) { // only "quartet member" knows what a placeholder means
		unknown = append(unknown, "member")
	}
	if err != nil || used || len(unknown) == 0 {
		return err
	}
	if _, err := os.Stat(etcdDB(dir)); err == nil && !IsPlaceholder(etcdDB(dir)) {
		abs, err := filepath.Abs(dir)
		if err != nil {
			return err
		}
		return &EtcdError{Dir: abs}
	}
	if l.Shared {
		unknown = l.databasesIn(dir, unknown)
	}
	if len(unknown) == 0 {
		return nil
	}
	if len(unknown) > listedMax {
		unknown = append(unknown[:listedMax], "...")
	}
	return fmt.Errorf("data directory %s holds no data of this command, but files that may be other data (%s): "+
		"check --data-dir, or move these files away to start a new member", dir, strings.Join(unknown, ", "))
}

// ErrReplaced ends a server whose data directory has been exchanged, for example by a volume that was mounted late.
var ErrReplaced = errors.New("other data has appeared in the data directory, perhaps from a volume that was mounted late; start again to use it")

// CheckUnreplaced returns ErrReplaced if dir is no longer the directory that the server has opened, and holds state.
func (l Layout) CheckUnreplaced(dir string, opened fs.FileInfo) error {
	if now, err := os.Stat(dir); err != nil || os.SameFile(now, opened) {
		return nil
	}
	if used, _ := l.Used(dir); used { // the server's next use of an unreadable directory fails by itself
		return fmt.Errorf("%s: %w", dir, ErrReplaced)
	}
	return nil
}

// Used reports whether dir holds state of the server.
func (l Layout) Used(dir string) (bool, error) {
	used, _, err := l.scan(dir)
	return used, err
}

// scan reports whether dir holds state. If not, it returns the unknown entries relative to dir.
// An unfinished restore or migration is an error.
func (l Layout) scan(dir string) (used bool, unknown []string, err error) {
	if err := CheckFinished(dir); err != nil {
		return false, nil, err
	}
	names, err := Entries(dir)
	if err != nil {
		return false, nil, err
	}
	if slices.ContainsFunc(names, func(name string) bool { return matches(name, l.State...) }) {
		return true, nil, nil
	}
	for _, name := range names {
		sub, ok := l.subdir(name)
		if !ok {
			if !matches(name, l.Scratch...) && !strings.HasPrefix(name, ReplacedPrefix) {
				unknown = append(unknown, name)
			}
			continue
		}
		used, inside, err := sub.scan(filepath.Join(dir, name))
		if err != nil || used {
			return used, nil, err
		}
		for _, entry := range inside {
			unknown = append(unknown, filepath.Join(name, entry))
		}
	}
	return false, unknown, nil
}

func (l Layout) subdir(name string) (Layout, bool) {
	for pattern, sub := range l.Subdirs {
		if matches(name, pattern) {
			return sub, true
		}
	}
	return Layout{}, false
}

func matches(name string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := filepath.Match(pattern, name) // a malformed pattern matches nothing
		return ok
	})
}

// Entries returns the sorted names in dir, without the placeholder, lost+found and the like. A
// directory that does not exist has no entries.
func Entries(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the data directory: %w", err)
	}
	var names []string
	for _, e := range entries {
		placeholder := matches(e.Name(), PlaceholderTemp, "placeholder.*") || e.Name() == "member" && HasPlaceholder(dir)
		if !placeholder && !matches(e.Name(), ignored...) {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

func etcdDB(dir string) string { return filepath.Join(dir, "member", "snap", "db") }

// EtcdError reports a data directory of etcd. Its text has the command that copies the data.
type EtcdError struct {
	// Dir is the absolute path of etcd's directory.
	Dir string
	// RestoreFlags are the flags that `quartet snapshot restore` needs for this server.
	RestoreFlags []string
	// Subdir is this server's directory within the restored one.
	Subdir string
}

// AdviseRestore sets RestoreFlags and Subdir if err is an *EtcdError. It returns err.
func AdviseRestore(err error, subdir string, restoreFlags ...string) error {
	if e, ok := errors.AsType[*EtcdError](err); ok {
		e.Subdir, e.RestoreFlags = subdir, restoreFlags
	}
	return err
}

func (e *EtcdError) Error() string {
	target := e.Dir + ".quartet"
	args := append([]string{keytext.ShellWord(etcdDB(e.Dir)), "--skip-hash-check", "--data-dir", keytext.ShellWord(target)}, e.RestoreFlags...)
	return fmt.Sprintf(`%s is a data directory of etcd, which this command cannot use in place.
"quartet member" can, if it finds etcd's WAL in member/wal or at --wal-dir.
If a restore by etcd's tools has failed here, move the directory away and repeat that restore.
Otherwise stop etcd and copy its data to a new directory on a persistent disk:
  quartet snapshot restore %s
Then start with --data-dir %s.
For a cluster, restore the same file on every member. If etcd was killed, the file may lack the
last writes; in that case start etcd again and restore the output of "etcdctl snapshot save".`,
		e.Dir, strings.Join(args, " "), keytext.ShellWord(filepath.Join(target, e.Subdir)))
}
