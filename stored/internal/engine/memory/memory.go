// Package memory implements engine.Engine in memory. It is the simplest implementation, and serves
// tests and members that run without a disk. An Engine keeps its data in a Disk, which outlives the
// Engine and can simulate a power failure.
package memory

import (
	"bytes"
	"errors"
	"sync"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// errInUse is returned by Disk.Open while an Engine is open.
var errInUse = errors.New("memory: disk in use")

// Disk holds the rows of one store from one Engine to the next. Create with
// NewDisk.
type Disk struct {
	mu struct {
		sync.RWMutex
		rows   *btree.BTreeG[engine.Row]
		synced uint64
		size   int64
		undo   []change // since the last Sync, oldest first
		open   *Engine
	}
}

// change is one write that a power cut may take back.
type change struct {
	row     engine.Row // as written; a purged one has a nil Key
	before  engine.Row
	existed bool
}

// NewDisk returns an empty Disk.
func NewDisk() *Disk {
	d := &Disk{}
	d.mu.rows = btree.NewBTreeGOptions(versionLess, btree.Options{NoLocks: true})
	return d
}

// versionLess orders versions by key, newest first within one.
func versionLess(a, b engine.Row) bool {
	if c := bytes.Compare(a.Key, b.Key); c != 0 {
		return c < 0
	}
	return a.Stamp > b.Stamp
}

// Open returns an Engine on what the Disk holds. One at a time.
func (d *Disk) Open() (*Engine, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.open != nil {
		return nil, errInUse
	}
	d.mu.open = &Engine{disk: d}
	return d.mu.open, nil
}

// PowerCut ends the open Engine, if any, as a power cut does: of the writes
// since the last Sync, those remain for which keep returns true.
func (d *Disk) PowerCut(keep func(engine.Row) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.open != nil {
		d.mu.open.failed = engine.ErrClosed
		d.mu.open = nil
	}
	for i := len(d.mu.undo) - 1; i >= 0; i-- {
		c := d.mu.undo[i]
		if c.row.Key != nil && keep(c.row) {
			continue
		}
		if c.existed {
			d.setLocked(c.before)
		} else {
			d.deleteLocked(c.row)
		}
	}
	d.mu.undo = nil
}

func (d *Disk) setLocked(row engine.Row) (before engine.Row, existed bool) {
	before, existed = d.mu.rows.Set(row)
	d.mu.size += rowBytes(row) - rowBytes(before)
	return before, existed
}

func (d *Disk) deleteLocked(row engine.Row) (before engine.Row, existed bool) {
	before, existed = d.mu.rows.Delete(row)
	d.mu.size -= rowBytes(before)
	return before, existed
}

// rowBytes is a row's share of Size.
func rowBytes(r engine.Row) int64 {
	const stampBytes = 8
	if r.Key == nil && r.Value == nil {
		return 0
	}
	return int64(len(r.Key) + len(r.Value) + stampBytes)
}

// Engine implements engine.Engine on a Disk.
type Engine struct {
	disk   *Disk
	failed error // set by PowerCut, and guarded by disk.mu
}

var _ engine.Engine = (*Engine)(nil)

// New returns an Engine on a Disk of its own.
func New() *Engine {
	e, err := NewDisk().Open()
	if err != nil {
		panic(err) // a fresh disk is free
	}
	return e
}

// change runs a change of the Disk, unless a power cut has ended the engine.
func (e *Engine) change(do func(*Disk)) error {
	e.disk.mu.Lock()
	defer e.disk.mu.Unlock()
	if e.failed == nil {
		do(e.disk)
	}
	return e.failed
}

// Write implements engine.Engine.
func (e *Engine) Write(rows []engine.Row) error {
	return e.change(func(d *Disk) {
		for _, r := range rows {
			row := engine.Row{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp}
			before, existed := d.setLocked(row)
			d.mu.undo = append(d.mu.undo, change{row: row, before: before, existed: existed})
		}
	})
}

// Scan implements engine.Engine. It walks a copy of the tree, which shares its nodes until they change.
func (e *Engine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	var rows *btree.BTreeG[engine.Row]
	if err := e.change(func(d *Disk) { rows = d.mu.rows.IsoCopy() }); err != nil {
		return err
	}
	rows.Ascend(engine.Row{Key: lower, Stamp: at}, func(r engine.Row) bool {
		return (upper == nil || bytes.Compare(r.Key, upper) < 0) && (r.Stamp > at || each(r))
	})
	return nil
}

// Sync implements engine.Engine.
func (e *Engine) Sync(mark uint64) error {
	return e.change(func(d *Disk) { d.mu.synced, d.mu.undo = mark, nil })
}

// Synced implements engine.Engine.
func (e *Engine) Synced() uint64 {
	e.disk.mu.RLock()
	defer e.disk.mu.RUnlock()
	return e.disk.mu.synced
}

// Purge implements engine.Engine.
func (e *Engine) Purge(versions []engine.Version) error {
	return e.change(func(d *Disk) {
		for _, v := range versions {
			for _, row := range d.versionsLocked(v) {
				d.purgeLocked(row)
			}
		}
	})
}

func (d *Disk) purgeLocked(row engine.Row) {
	if before, existed := d.deleteLocked(row); existed {
		d.mu.undo = append(d.mu.undo, change{before: before, existed: true})
	}
}

// versionsLocked returns a version and all older ones of its key.
func (d *Disk) versionsLocked(v engine.Version) (all []engine.Row) {
	d.mu.rows.Ascend(engine.Row{Key: v.Key, Stamp: v.Stamp}, func(r engine.Row) bool {
		if !bytes.Equal(r.Key, v.Key) {
			return false
		}
		all = append(all, r)
		return true
	})
	return all
}

// Size implements engine.Engine.
func (e *Engine) Size() int64 {
	e.disk.mu.RLock()
	defer e.disk.mu.RUnlock()
	return e.disk.mu.size
}

// Close implements engine.Engine. All rows stay on the Disk.
func (e *Engine) Close() error {
	e.disk.mu.Lock()
	defer e.disk.mu.Unlock()
	if e.disk.mu.open == e {
		e.disk.mu.open = nil
	}
	return nil
}
