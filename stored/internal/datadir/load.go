package datadir

import (
	"errors"
	"fmt"
	"os"

	"github.com/quartet-kv/quartet/stored/internal/diskspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// errNoRoom is returned for a state that the disk cannot hold.
var errNoRoom = errors.New("the disk is too small for the store")

// Load replaces the store with the state at pos, whose rows take about the given bytes, and opens
// it. The previous store must be closed. It is removed first, to free its disk space.
func (d *Dir) Load(pos engine.Position, bytes int64, from engine.Rows, proceed func(done, total int64) error) (*rowstore.Store, error) {
	if err := d.makeRoom(loadBytes(bytes)); err != nil {
		return nil, err
	}
	if err := d.loadFilling(pos, from, proceed); err != nil {
		return nil, errors.Join(err, d.fs().RemoveAll(d.path(fillingSuffix)))
	}
	if err := d.rename(fillingSuffix, ""); err != nil {
		return nil, err
	}
	if d.Engine == EngineMemory { // its index has not survived Close
		if err := d.DropIndex(); err != nil {
			return nil, err
		}
	}
	return d.Open(Quietly)
}

// loadBytes is the disk space that loadFilling needs for rows of the given size: the temporary file
// of the sort, the segments, and the index.
func loadBytes(rowBytes int64) int64 { return 2*rowBytes + rowBytes/2 }

// loadFilling writes a state to <engine>.filling.
func (d *Dir) loadFilling(pos engine.Position, from engine.Rows, proceed func(done, total int64) error) (err error) {
	temporary, err := d.MkdirTemp()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temporary)) }()
	rows, err := d.createAndOpen(d.path(fillingSuffix))
	if err != nil {
		return err
	}
	return errors.Join(rows.Load(pos, from, temporary, proceed), rows.Close())
}

// PutAside renames the store to <engine>.aside, so that the next Open creates an empty one. The store
// must be closed.
func (d *Dir) PutAside() error {
	if d.Engine == EngineMemory {
		return d.Memory.RemoveAll(d.path(""))
	}
	if err := os.RemoveAll(d.path(asideSuffix)); err != nil {
		return err
	}
	err := os.Rename(d.path(""), d.path(asideSuffix))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return syncDir(d.DataDir)
}

// makeRoom removes the previous store, and checks that the disk can hold the new one.
func (d *Dir) makeRoom(bytes int64) error {
	// The rename comes first, because a start would take a partly removed store for a corrupt one.
	if err := d.PutAside(); err != nil || d.Engine == EngineMemory {
		return err
	}
	for _, suffix := range []string{fillingSuffix, asideSuffix} {
		if err := os.RemoveAll(d.path(suffix)); err != nil {
			return err
		}
	}
	return d.CheckRoom(bytes)
}

// CheckRoom returns an error unless the disk has that many bytes free.
func (d *Dir) CheckRoom(bytes int64) error {
	if d.Engine == EngineMemory {
		return nil
	}
	free, err := diskspace.Free(d.DataDir)
	if err != nil {
		return fmt.Errorf("free space of %s: %w", d.DataDir, err)
	}
	if free < bytes {
		return fmt.Errorf("%w: %s has %d MiB free and needs %d MiB", errNoRoom, d.DataDir, free>>20, bytes>>20+1)
	}
	return nil
}
