// Package staging fills the data directory of a member so that no member can start on a part of the data.
//
// The data is written in a work directory inside the data directory, which may be a mount point. Servers refuse to
// start while the work directory exists (datadir.CheckFinished), so its removal is the commit point.
package staging

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/services/durable"
)

// ReplacedPrefix begins the name of a store or a log that was moved aside in a data directory.
const ReplacedPrefix = "restore.replaced-"

// published are the entries that move from the work directory to the data directory.
var published = []string{"store", "consensus"}

// ErrNotEmpty reports a data directory that holds more than the work directory.
var ErrNotEmpty = errors.New("is not empty; use another --data-dir")

// Dir is a data directory whose work directory this process has locked.
type Dir struct {
	// Work is the path of the work directory.
	Work    string
	created []string // the directories that Claim has created, children first
	lock    *os.File
}

// Claim creates and locks the work directory of the given name, or empties the one that a killed process has left.
func Claim(dataDir, name string) (*Dir, error) {
	err := checkEmpty(dataDir, name)
	if err != nil {
		return nil, err
	}
	d := &Dir{Work: filepath.Join(dataDir, name)}
	if err := d.create(); err != nil {
		return nil, fmt.Errorf("create %s: %w", d.Work, err)
	}
	if d.lock, err = durable.Lock(d.Work); err != nil {
		return nil, fmt.Errorf("lock %s, in which another migration or restore may be running: %w", dataDir, err)
	}
	if err = d.Clear(); err == nil { // Clear fails if the previous holder of the lock has published
		err = moveAside(dataDir)
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// checkEmpty accepts a directory that is missing, is empty, or holds only what a killed process can leave.
func checkEmpty(dataDir, name string) error {
	entries, err := datadir.Entries(dataDir)
	for _, entry := range entries {
		leftover := entry == name || slices.Contains(published, entry) || strings.HasPrefix(entry, ReplacedPrefix)
		if !leftover || !slices.Contains(entries, name) {
			return fmt.Errorf("%s %w", dataDir, ErrNotEmpty)
		}
	}
	return err
}

// moveAside renames what an interrupted Publish has left. It deletes nothing, because an operator may have put the
// only copy of a store there.
func moveAside(dataDir string) error {
	for _, entry := range published {
		aside := ReplacedPrefix + time.Now().Format("20060102-150405.000-") + entry
		if err := os.Rename(filepath.Join(dataDir, entry), filepath.Join(dataDir, aside)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// Path returns the path of an entry of the work directory.
func (d *Dir) Path(entry string) string { return filepath.Join(d.Work, entry) }

// create makes the missing directories. A new data directory appears together with its work directory.
func (d *Dir) create() error {
	for dir := d.Work; filepath.Dir(dir) != dir; dir = filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		d.created = append(d.created, dir)
	}
	dataDir, name := filepath.Dir(d.Work), filepath.Base(d.Work)
	if !slices.Contains(d.created, dataDir) {
		return errors.Join(os.MkdirAll(d.Work, 0o700), durable.SyncDir(dataDir))
	}
	temp := dataDir + "." + name
	if err := os.MkdirAll(filepath.Join(temp, name), 0o700); err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(temp), durable.Rename(temp, dataDir))
}

// Clear empties the work directory.
func (d *Dir) Clear() error {
	entries, err := os.ReadDir(d.Work)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.Work, entry.Name())))
	}
	return err
}

// Publish moves the store and the log into the data directory, adds the placeholder, and removes the work directory.
func (d *Dir) Publish() error {
	dataDir := filepath.Dir(d.Work)
	for _, entry := range published {
		if err := os.Rename(filepath.Join(d.Work, entry), filepath.Join(dataDir, entry)); err != nil {
			return err
		}
	}
	if err := errors.Join(WritePlaceholder(dataDir), durable.SyncDir(dataDir)); err != nil {
		return err
	}
	if err := os.RemoveAll(d.Work); err != nil {
		return err
	}
	return durable.SyncDir(dataDir)
}

// Withdraw removes the directories that Claim has created, if they are empty.
func (d *Dir) Withdraw() {
	for _, dir := range d.created {
		_ = os.Remove(dir)
	}
}

// Close releases the lock.
func (d *Dir) Close() error { return d.lock.Close() }
