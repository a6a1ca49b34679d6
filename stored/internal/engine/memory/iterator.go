package memory

import (
	"bytes"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// iterator walks a copy of the tree, which shares its nodes until they change.
type iterator struct {
	opts engine.IterOptions
	it   btree.IterG[engine.Row]
	row  engine.Row
	err  error

	open    bool
	started bool
	ended   bool
}

// Iterate implements engine.Engine.
func (e *Engine) Iterate(opts engine.IterOptions) engine.Iterator {
	d := e.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if e.failed != nil {
		return &iterator{err: e.failed}
	}
	return &iterator{opts: opts, it: d.mu.rows.IsoCopy().Iter(), open: true}
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	if i.err != nil {
		return false
	}
	for i.step() {
		r := i.it.Item()
		if i.opts.Upper != nil && bytes.Compare(r.Key, i.opts.Upper) >= 0 {
			break
		}
		if r.Stamp > i.opts.At {
			continue
		}
		if !i.opts.AllVersions && i.row.Key != nil && bytes.Equal(r.Key, i.row.Key) {
			continue
		}
		i.row = r
		return true
	}
	i.row = engine.Row{}
	return false
}

// step moves to the next version. The tree's iterator must not be moved after its end.
func (i *iterator) step() bool {
	if i.started {
		i.ended = i.ended || !i.it.Next()
	} else {
		i.started, i.ended = true, !i.it.Seek(engine.Row{Key: i.opts.Lower, Stamp: i.opts.At})
	}
	return !i.ended
}

// Row implements engine.Iterator.
func (i *iterator) Row() engine.Row { return i.row }

// Err implements engine.Iterator.
func (i *iterator) Err() error { return i.err }

// Close implements engine.Iterator.
func (i *iterator) Close() {
	if i.open {
		i.it.Release()
		i.open = false
	}
}
