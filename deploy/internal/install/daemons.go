package install

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored"
)

// Target is a directory that a restore fills.
type Target struct {
	Dir string
	// Part is StoreDir or LogDir if Dir is the data directory of that daemon alone, and empty if Dir is a member's.
	Part string
}

// Targets returns the targets for a member's data directory. Its store and its log are separate targets if nothing
// else is there and one of them awaits its data, because they may be mount points.
func Targets(dataDir string) []Target {
	entries, _ := datadir.Entries(dataDir) // Stage reports an unreadable directory
	other := func(name string) bool { return !slices.Contains(installed, name) }
	awaits := func(name string) bool {
		inside, err := datadir.Entries(filepath.Join(dataDir, name))
		return err == nil && (len(inside) == 0 || slices.Contains(inside, string(Restore)))
	}
	if slices.ContainsFunc(entries, other) || !slices.ContainsFunc(entries, awaits) {
		return []Target{{Dir: dataDir}}
	}
	return []Target{{filepath.Join(dataDir, StoreDir), StoreDir}, {filepath.Join(dataDir, LogDir), LogDir}}
}

// Unfinished reports whether a restore into a daemon's directory was interrupted.
func (t Target) Unfinished() bool { return t.Part != "" && !missing(Restore.In(t.Dir)) }

// Stage begins a restore. With replace, a daemon's directory may hold the data of that daemon, which must be stopped.
// That data stays usable until Block.
func (t Target) Stage(fs filesys.FS, replace bool) (*Work, error) {
	if t.Part == "" {
		return Stage(fs, t.Dir, Restore)
	}
	entries, err := datadir.Entries(t.Dir)
	if err != nil {
		return nil, err
	}
	if len(entries) > 0 && !replace {
		return nil, fmt.Errorf("%s is not empty; with --store-dir and --consensus-dir, --replace moves its data aside", t.Dir)
	}
	if datadir.CheckFinished(t.Dir) == nil { // otherwise the first attempt has checked the directory
		err = t.layout().Check(t.Dir)
	}
	if err != nil {
		return nil, err
	}
	kind := Restore
	used, _ := t.layout().Used(t.Dir) // it fails for an unfinished restore, which must go on blocking the daemon
	if used {
		kind = Background
	}
	daemon, err := t.lockOutDaemon()
	if err != nil {
		return nil, fmt.Errorf("%w; stop all daemons before a restore", err)
	}
	w := &Work{fs: fs, dataDir: filepath.Clean(t.Dir), kind: kind, part: t.Part}
	err = w.begin()
	if err != nil {
		return nil, errors.Join(err, daemon.Close())
	}
	w.Closer = closers{w.Closer, daemon}
	return w, nil
}

func (t Target) layout() datadir.Layout {
	if t.Part == LogDir {
		return consensusd.DirLayout()
	}
	return stored.DirLayout()
}

// lockOutDaemon takes the lock that the directory's daemon holds while it runs.
func (t Target) lockOutDaemon() (io.Closer, error) {
	path := t.Dir
	if t.Part == LogDir {
		path = filepath.Join(t.Dir, logLock)
	}
	lock, err := durable.Lock(path)
	if errors.Is(err, os.ErrNotExist) {
		return closers{}, nil
	}
	return lock, err
}

type closers []io.Closer

func (all closers) Close() (err error) {
	for _, c := range all {
		err = errors.Join(err, c.Close())
	}
	return err
}

// Installs reports whether Commit needs an entry, which is StoreDir or LogDir.
func (w *Work) Installs(entry string) bool { return w.part == "" || w.part == entry }

// Blocks reports whether the work directory keeps a server from starting.
func (w *Work) Blocks() bool { return w.kind.isCommand() }

// Block keeps a server from starting until the Commit of a Target's restore has finished.
func (w *Work) Block() error {
	if w.Blocks() {
		return nil
	}
	staged := w.Path("")
	w.kind = Restore
	return durable.RenameIn(w.fs, staged, w.Path(""))
}

// commitPart replaces the content of a daemon's directory with that of the staged part.
func (w *Work) commitPart() error {
	err := w.Block()
	if err != nil {
		return err
	}
	staged, err := w.fs.List(w.Path(w.part))
	if err != nil {
		return fmt.Errorf("the prepared data is incomplete: %w", err)
	}
	previous, err := datadir.Entries(w.dataDir)
	if err != nil {
		return err
	}
	_, err = w.moveAside(slices.DeleteFunc(previous, func(name string) bool {
		return name == string(w.kind) || strings.HasPrefix(name, restoreAside)
	}))
	for _, name := range staged {
		if err == nil {
			err = durable.RenameIn(w.fs, filepath.Join(w.Path(w.part), name), filepath.Join(w.dataDir, name))
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(w.fs.RemoveAll(w.Path("")), durable.SyncDirIn(w.fs, w.dataDir))
}
