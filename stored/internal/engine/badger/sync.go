package badger

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Sync implements engine.Engine.
func (e *Engine) Sync(mark uint64) error {
	return e.SyncPosition(engine.Position{Log: logid.ID{Index: logid.Index(mark)}})
}

// SyncPosition syncs the write-ahead files and the directory, and then replaces the marker. Badger removes a
// write-ahead file only after it has synced the table and the manifest.
func (e *Engine) SyncPosition(pos engine.Position) error {
	m := &Marker{Version: markerVersion, Position: pos}
	if err := e.use(func() error { return e.sync(m) }); err != nil {
		return fmt.Errorf("badger: sync: %w", err)
	}
	e.synced.Store(m)
	return nil
}

func (e *Engine) sync(m *Marker) error {
	names, err := filesOf(e.dir, walExtension)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := e.syncFile(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := e.fsync(e.held); err != nil {
		return err
	}
	return e.writeMarker(m)
}

// syncFile syncs a file, including the pages that Badger has written through its mapping.
func (e *Engine) syncFile(name string) error {
	f, err := os.Open(filepath.Join(e.dir, name))
	if err != nil {
		return err
	}
	return errors.Join(e.fsync(f), f.Close())
}
