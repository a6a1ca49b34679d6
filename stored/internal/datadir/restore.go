package datadir

import (
	"errors"
	"fmt"
	"os"

	"github.com/quartet-kv/quartet/stored/internal/diskspace"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// restoreFreeBytes is the free disk space below which a growing restore fails. It covers the rows
// until the next check and the engine's merges. A small disk has a lower limit.
const restoreFreeBytes = 64 << 20

// Unfinished is the store in <engine>.restoring. It holds the directory's lock until the first call
// of Commit, Discard or Close that succeeds. Later calls do nothing.
type Unfinished struct {
	Rows *rowstore.Importer

	dir     *Dir
	created bool            // the data directory did not exist
	store   *rowstore.Store // nil once it is closed
	release func()          // nil once the lock is released
}

// BeginRestore creates an unfinished store for rows of about the given size. It refuses a directory
// that holds a store already.
func (d *Dir) BeginRestore(bytes int64) (*Unfinished, error) {
	if d.Engine == EngineMemory {
		return nil, errors.New("cannot restore with the memory engine, which stores nothing on disk; choose a durable engine")
	}
	_, err := os.Stat(d.DataDir)
	u := &Unfinished{dir: d, created: errors.Is(err, os.ErrNotExist)}
	if u.release, err = d.Create(); err != nil {
		return nil, err
	}
	if err := u.open(bytes); err != nil {
		return nil, errors.Join(err, u.Close())
	}
	return u, nil
}

func (u *Unfinished) open(bytes int64) (err error) {
	d := u.dir
	if stores, err := d.Stores(); err != nil || len(stores) > 0 {
		return errors.Join(fmt.Errorf("%s already holds a store; choose another directory", d.DataDir), err)
	}
	if err := errors.Join(d.sweep(), d.CheckRoom(bytes+bytes/2)); err != nil {
		return err
	}
	d.AvoidUnusableEngine()
	if u.store, err = d.createAndOpen(d.path(restoringSuffix)); err != nil {
		return err
	}
	keepFree := min(restoreFreeBytes, diskspace.ReserveMax(d.disk(), d.DataDir))
	u.Rows = rowstore.NewImporter(u.store, func() error { return d.CheckRoom(keepFree) })
	return nil
}

func (u *Unfinished) closeStore() error {
	store := u.store
	if u.store = nil; store == nil {
		return nil
	}
	return errors.Join(u.Rows.Wait(), store.Close())
}

// Commit makes the store the directory's store. The rows must have a checkpoint with a position.
func (u *Unfinished) Commit() error {
	if u.store == nil {
		return errors.New("the unfinished store is closed")
	}
	if err := u.closeStore(); err != nil {
		return err
	}
	if err := u.dir.rename(restoringSuffix, ""); err != nil {
		return err
	}
	return u.Close()
}

// Discard removes the unfinished store, and the data directory if BeginRestore created it.
func (u *Unfinished) Discard() error {
	if u.release == nil {
		return nil
	}
	_ = u.closeStore() // the files are removed, so their state does not matter
	err := os.RemoveAll(u.dir.path(restoringSuffix))
	if u.created {
		_ = os.Remove(u.dir.DataDir) // stays if it holds other files
	}
	return errors.Join(err, u.Close())
}

// Close unlocks the directory. An unfinished store stays, and keeps a store from starting there.
func (u *Unfinished) Close() error {
	err := u.closeStore()
	if u.release != nil {
		u.release()
		u.release = nil
	}
	return err
}
