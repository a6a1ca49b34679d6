package migrate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/quartet-kv/quartet/services/datadir"
)

// WorkDir is the subdirectory of a data directory that holds an unfinished migration.
const WorkDir = "migrate.unfinished"

// The entries of WorkDir. The first two move to the data directory when the migration is complete.
const (
	storeEntry     = "store"
	consensusEntry = "consensus"
	snapshotEntry  = "snapshot.db"
)

// directory is a data directory whose WorkDir this process has locked.
type directory struct {
	path string
	lock *os.File
}

// openDirectory accepts a directory that is missing or empty, or that holds only an unfinished migration.
func openDirectory(path string) (*directory, error) {
	entries, err := datadir.Entries(path)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(entries, func(name string) bool { return name != WorkDir }) {
		return nil, fmt.Errorf("%s is not empty; use another --data-dir. "+
			"A directory from an aborted cut-over is stale, and a migration cannot continue in it", path)
	}
	d := &directory{path: path}
	if err := os.MkdirAll(d.work(""), 0o700); err != nil {
		return nil, err
	}
	if d.lock, err = os.Open(d.work("")); err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(d.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		d.lock.Close()
		return nil, fmt.Errorf("lock %s, in which another migration may be running: %w", path, err)
	}
	return d, nil
}

func (d *directory) work(entry string) string { return filepath.Join(d.path, WorkDir, entry) }

// clear empties WorkDir.
func (d *directory) clear() error {
	entries, err := os.ReadDir(d.work(""))
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(d.work(entry.Name())))
	}
	return err
}

// publish moves the store and the log into place. The removal of WorkDir is the commit point.
func (d *directory) publish() error {
	for _, entry := range []string{storeEntry, consensusEntry} {
		if err := os.Rename(d.work(entry), filepath.Join(d.path, entry)); err != nil {
			return err
		}
	}
	if err := d.sync(); err != nil {
		return err
	}
	if err := os.RemoveAll(d.work("")); err != nil {
		return err
	}
	return d.sync()
}

func (d *directory) sync() error {
	f, err := os.Open(d.path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// close releases the lock. WorkDir stays after a failure, so that no member bootstraps an empty cluster here.
func (d *directory) close() error { return d.lock.Close() }
