package badger

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Sync implements engine.Engine, in this order:
//
//	note the position of the last Commit
//	of each write-ahead file: find its last intact entry, fsync it
//	fsync the directory
//	write SYNCED beside it, fsync, rename, fsync the directory
//
// A memtable that becomes a table meanwhile takes its file away; Badger has
// then fsynced the table and named it in its manifest.
func (e *Engine) Sync() (engine.Position, error) {
	if err := e.usable(); err != nil {
		return engine.Position{}, err
	}
	m := &marker{Version: markerVersion, Position: *e.committed.Load()}
	if err := e.sync(m); err != nil {
		return engine.Position{}, e.poison(fmt.Errorf("badger: sync at %d: %w", m.Position.Stamp, err))
	}
	// A compaction may have met a bad block since; then what it dropped is not
	// there, whatever was synced.
	if err := e.usable(); err != nil {
		return engine.Position{}, err
	}
	e.synced.Store(m)
	return m.Position, nil
}

func (e *Engine) sync(m *marker) error {
	names, err := filesOf(e.dir, walExtension)
	if err != nil {
		return err
	}
	known := make(map[string]markerFile, len(names))
	for _, name := range names {
		file, err := e.syncFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // it became a table
		}
		if err != nil {
			return err
		}
		known[name] = file
		m.Files = append(m.Files, file)
	}
	e.wal.intact = known
	for _, t := range e.db.Tables() {
		m.Flushed = max(m.Flushed, t.MaxVersion)
	}
	if err := e.syncDir(); err != nil {
		return err
	}
	return e.writeMarker(m)
}

// syncFile makes a write-ahead file durable as far as it is intact now. The
// file is written through a mapping; fsync covers those pages too.
func (e *Engine) syncFile(name string) (markerFile, error) {
	f, err := os.Open(filepath.Join(e.dir, name))
	if err != nil {
		return markerFile{}, err
	}
	file, err := e.wal.scan(f, name)
	if err == nil {
		err = e.fsync(f)
	}
	return file, errors.Join(err, f.Close())
}
