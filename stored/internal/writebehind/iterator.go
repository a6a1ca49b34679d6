package writebehind

import (
	"bytes"
	"cmp"
	"container/heap"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Iterate implements engine.Engine.
func (e *Engine) Iterate(opts engine.IterOptions) engine.Iterator {
	waiting := cursors{opts: opts}
	for _, r := range e.runs() {
		if r.after.Stamp >= opts.At {
			break
		}
		if c := (cursor{run: r, rest: r.within(opts.Lower, opts.Upper)}); c.next(&opts) {
			waiting.all = append(waiting.all, c)
		}
	}
	it := e.Engine.Iterate(opts)
	if waiting.Len() == 0 {
		return it
	}
	heap.Init(&waiting)
	return &iterator{Iterator: it, engine: e, waiting: waiting}
}

// iterator merges the engine's with the runs.
type iterator struct {
	engine.Iterator
	engine  *Engine
	waiting cursors
	// ahead says that the engine's row was not returned yet, ended that it has no more.
	ahead, ended bool
	row          engine.Row
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	if !i.ahead && !i.ended {
		i.ahead = i.Iterator.Next()
		i.ended = !i.ahead
	}
	if i.ended && i.Err() != nil || i.engine.closed.Load() {
		return false
	}
	w := &i.waiting
	switch {
	case i.ahead && (w.Len() == 0 || w.compare(i.Iterator.Row(), w.all[0].row) < 0):
		i.row, i.ahead = i.Iterator.Row(), false
		return true
	case w.Len() == 0:
		return false
	}
	// Of the rows that take the same place, the newest counts.
	i.row = w.take()
	for w.Len() > 0 && w.compare(i.row, w.all[0].row) == 0 {
		if other := w.take(); other.Stamp > i.row.Stamp {
			i.row = other
		}
	}
	if i.ahead && w.compare(i.row, i.Iterator.Row()) == 0 {
		if i.ahead = false; i.Iterator.Row().Stamp > i.row.Stamp {
			i.row = i.Iterator.Row()
		}
	}
	return true
}

// Row implements engine.Iterator.
func (i *iterator) Row() engine.Row { return i.row }

// Err implements engine.Iterator.
func (i *iterator) Err() error {
	if i.engine.closed.Load() {
		return engine.ErrClosed
	}
	return i.Iterator.Err()
}

// cursor walks a run.
type cursor struct {
	run  *run
	rest []tombstone
	row  engine.Row
}

func (c *cursor) next(opts *engine.IterOptions) bool {
	for len(c.rest) > 0 {
		var t tombstone
		if last := len(c.rest) - 1; opts.Reverse {
			t, c.rest = c.rest[last], c.rest[:last]
		} else {
			t, c.rest = c.rest[0], c.rest[1:]
		}
		if t.stamp <= opts.At {
			if c.row = (engine.Row{Key: c.run.key(t), Stamp: t.stamp}); !opts.KeysOnly {
				c.row.Value = []byte{}
			}
			return true
		}
	}
	return false
}

// cursors is a heap, by the place of their rows in an iteration.
type cursors struct {
	opts engine.IterOptions
	all  []cursor
}

// compare is 0 for rows of which an iteration has only one.
func (h *cursors) compare(a, b engine.Row) int {
	order := bytes.Compare(a.Key, b.Key)
	switch {
	case h.opts.Reverse:
		return -order
	case h.opts.AllVersions:
		return cmp.Or(order, cmp.Compare(b.Stamp, a.Stamp))
	default:
		return order
	}
}

// take returns the first row and goes on.
func (h *cursors) take() engine.Row {
	row := h.all[0].row
	if h.all[0].next(&h.opts) {
		heap.Fix(h, 0)
	} else {
		heap.Pop(h)
	}
	return row
}

// Len implements heap.Interface.
func (h *cursors) Len() int { return len(h.all) }

// Less implements heap.Interface.
func (h *cursors) Less(i, j int) bool { return h.compare(h.all[i].row, h.all[j].row) < 0 }

// Swap implements heap.Interface.
func (h *cursors) Swap(i, j int) { h.all[i], h.all[j] = h.all[j], h.all[i] }

// Push implements heap.Interface.
func (h *cursors) Push(c any) { h.all = append(h.all, c.(cursor)) }

// Pop implements heap.Interface; nobody wants a cursor that has ended.
func (h *cursors) Pop() any {
	h.all = h.all[:len(h.all)-1]
	return nil
}
