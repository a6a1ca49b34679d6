package datadir

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// quickReplayBytes is the most that OpenQuickly replays.
const quickReplayBytes = 256 << 20

// StepRebuild is the step that a ProceedFunc receives while segments are replayed into the index.
const StepRebuild = "rebuilding the index"

// ErrSlowStart is returned by OpenQuickly for a store that takes long to open.
var ErrSlowStart = errors.New("the store needs a conversion or a long replay")

// ProceedFunc receives the progress of a long step. An error stops the work.
type ProceedFunc func(step string, done, total int64) error

// Quietly is the ProceedFunc of work that is neither reported nor stopped.
func Quietly(string, int64, int64) error { return nil }

// Open opens the store, or creates an empty one. The store must not have data format 1.
func (d *Dir) Open(proceed ProceedFunc) (*rowstore.Store, error) {
	if err := d.prepare(); err != nil {
		return nil, err
	}
	rows, err := d.openReplayed(d.path(""), proceed)
	if err != nil {
		return nil, err
	}
	return rows, d.RemoveAside(rows)
}

// OpenQuickly is like Open, but returns ErrSlowStart if the store needs a conversion or a long
// replay. The caller can then do that work while it reports the progress.
func (d *Dir) OpenQuickly() (*rowstore.Store, error) {
	if err := d.prepare(); err != nil {
		return nil, err
	}
	if d.IsFormat1() {
		return nil, ErrSlowStart
	}
	rows, err := d.openRows(d.path(""))
	if err != nil {
		return nil, err
	}
	if rows.Backlog() > quickReplayBytes {
		return nil, errors.Join(ErrSlowStart, rows.Close())
	}
	if err := rows.Replay(func(int64, int64) error { return nil }); err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return rows, d.RemoveAside(rows)
}

// Reader is a store of either format that a tool has opened.
type Reader interface {
	engine.Reader
	Close() error
}

// OpenAnyFormat opens an existing store of either data format for reading, without converting it.
func (d *Dir) OpenAnyFormat(proceed ProceedFunc) (Reader, error) {
	if d.IsFormat1() {
		return d.openFormat1()
	}
	return d.openReplayed(d.path(""), proceed)
}

// CheckSegments opens and closes the store, and returns any error that is not the index's fault.
func (d *Dir) CheckSegments() error {
	rows, err := d.openRows(d.path(""))
	if err == nil {
		err = rows.Close()
	}
	if errors.Is(err, rowstore.ErrIndex) {
		return nil
	}
	return err
}

// DropIndex removes the index of the store. The next open rebuilds it from the segments.
func (d *Dir) DropIndex() error { return rowstore.DropIndex(d.fs(), d.path("")) }

// Tidy completes or removes what an earlier process left half done. Open and OpenQuickly include it.
func (d *Dir) Tidy() error {
	if d.Engine == EngineMemory {
		return nil
	}
	if err := d.finishUpgrade(); err != nil {
		return err
	}
	return errors.Join(d.finishSwap(), d.sweep())
}

// prepare calls Tidy, and creates an empty store if there is none.
func (d *Dir) prepare() error {
	if err := d.Tidy(); err != nil {
		return err
	}
	if d.Engine != EngineMemory {
		if err := d.refuseOther(); err != nil {
			return err
		}
	}
	if _, err := d.fs().Stat(d.path("")); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := d.createRows(d.path(fillingSuffix)); err != nil {
		return err
	}
	return d.rename(fillingSuffix, "")
}

// refuseOther returns an error if only another engine has a store in the directory.
func (d *Dir) refuseOther() error {
	stores, err := d.Stores()
	if err != nil || len(stores) == 0 || slices.Contains(stores, d.Engine) {
		return err
	}
	return fmt.Errorf("%s holds a store of the engine %s, not of %s", d.DataDir, stores[0], d.Engine)
}

// RemoveAside removes the previous stores once rows replace them. An empty store replaces nothing: a
// store of format 1 that has lost its synced position converts to one. After an error, rows are closed.
func (d *Dir) RemoveAside(rows *rowstore.Store) error {
	if rows.Synced() == (engine.Position{}) {
		return nil
	}
	err := errors.Join(d.fs().RemoveAll(d.path(format1Suffix)), d.fs().RemoveAll(d.path(asideSuffix)))
	if err != nil {
		return errors.Join(err, rows.Close())
	}
	return nil
}

// createRows makes an empty store in dir, in place of whatever is there.
func (d *Dir) createRows(dir string) error {
	if err := d.fs().RemoveAll(dir); err != nil {
		return err
	}
	if err := d.fs().MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if d.Engine != EngineMemory {
		if err := d.keepOutFormat1(dir); err != nil {
			return err
		}
	}
	return rowstore.Create(d.fs(), dir)
}

func (d *Dir) createAndOpen(dir string) (*rowstore.Store, error) {
	if err := d.createRows(dir); err != nil {
		return nil, err
	}
	return d.openReplayed(dir, Quietly)
}

// openRows opens the store in dir. The caller must replay it.
func (d *Dir) openRows(dir string) (*rowstore.Store, error) {
	return rowstore.Open(d.rowsConfig(dir))
}

func (d *Dir) rowsConfig(dir string) rowstore.Config {
	return rowstore.Config{
		FS: d.fs(), Dir: dir, SegmentBytes: d.SegmentBytes, BufferBytes: d.BufferBytes, LookupBytes: d.LookupBytes,
		OpenIndex: func(dir string, fail func(error)) (engine.Engine, error) {
			e, err := d.OpenEngine(dir, fail)
			if err == nil && d.WrapIndex != nil {
				e = d.WrapIndex(e)
			}
			return e, err
		},
	}
}

// openReplayed opens the store in dir for use.
func (d *Dir) openReplayed(dir string, proceed ProceedFunc) (*rowstore.Store, error) {
	rows, err := d.openRows(dir)
	if err != nil {
		return nil, err
	}
	if err := rows.Replay(func(done, total int64) error { return proceed(StepRebuild, done, total) }); err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return rows, nil
}
