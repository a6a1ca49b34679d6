package pebble

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Get implements engine.Engine.
func (e *Engine) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	if err := e.usable(); err != nil {
		return nil, 0, err
	}
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: appendKey(nil, key, at), UpperBound: appendEnd(nil, key)})
	if err != nil {
		return nil, 0, fmt.Errorf("pebble: get: %w", known(err))
	}
	defer it.Close()
	if !it.First() {
		if err := it.Error(); err != nil {
			return nil, 0, fmt.Errorf("pebble: get %q: %w", key, known(err))
		}
		return nil, 0, engine.ErrNotFound
	}
	_, s, err := parseKey(it.Key())
	if err != nil {
		return nil, 0, err
	}
	value, err := it.ValueAndErr()
	if err != nil {
		return nil, 0, fmt.Errorf("pebble: get %q: %w", key, known(err))
	}
	return append([]byte{}, value...), s, nil
}

// iterator walks one of Pebble's.
type iterator struct {
	e       *Engine
	opts    engine.IterOptions
	it      *pebble.Iterator
	row     engine.Row
	err     error
	started bool
}

// Iterate implements engine.Engine.
func (e *Engine) Iterate(opts engine.IterOptions) engine.Iterator {
	i := &iterator{e: e, opts: opts}
	if i.err = e.usable(); i.err != nil {
		return i
	}
	from, to := bounds(opts.Lower, opts.Upper)
	if bytes.Compare(from, to) >= 0 {
		return i
	}
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		i.err = fmt.Errorf("pebble: iterate: %w", known(err))
		return i
	}
	i.it = it
	return i
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	if i.err != nil || i.it == nil {
		return false
	}
	if i.err = i.e.usable(); i.err != nil {
		return false
	}
	for valid := i.advance(); valid; {
		key, s, err := parseKey(i.it.Key())
		if err != nil {
			i.err = err
			return false
		}
		if s <= i.opts.At {
			return i.take(key, s)
		}
		valid = i.it.SeekGE(appendKey(nil, key, i.opts.At))
	}
	if err := i.it.Error(); err != nil {
		i.err = fmt.Errorf("pebble: iterate: %w", known(err))
	}
	return false
}

// advance moves to the first version of what may come next.
func (i *iterator) advance() bool {
	first := !i.started
	i.started = true
	switch {
	case first:
		return i.it.First()
	case i.opts.AllVersions:
		return i.it.Next()
	default:
		return i.it.SeekGE(appendEnd(nil, i.row.Key))
	}
}

func (i *iterator) take(key []byte, s engine.Stamp) bool {
	i.row = engine.Row{Key: key, Stamp: s}
	value, err := i.it.ValueAndErr()
	if err != nil {
		i.err = fmt.Errorf("pebble: read %q@%d: %w", key, s, known(err))
		return false
	}
	i.row.Value = append([]byte{}, value...)
	return true
}

// Row implements engine.Iterator.
func (i *iterator) Row() engine.Row { return i.row }

// Err implements engine.Iterator.
func (i *iterator) Err() error { return i.err }

// Close implements engine.Iterator.
func (i *iterator) Close() {
	if i.it != nil {
		_ = i.it.Close() // what it has to say was said by Err
		i.it = nil
	}
}
