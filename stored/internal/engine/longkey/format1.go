package longkey

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Format1 reads an engine of data format 1. There the value of a long key begins with the length of
// the key's rest and that rest.
type Format1 struct{ Engine engine.Engine }

// Get implements engine.Reader.
func (f Format1) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	r := engine.Row{Key: OldHead.Short(key)}
	var err error
	if r.Value, r.Stamp, err = f.Engine.Get(r.Key, at); err == nil {
		r, err = whole(r)
	}
	if err == nil && !bytes.Equal(r.Key, key) {
		err = fmt.Errorf("the row of a long key holds a different key: %w", engine.ErrCorrupt)
	}
	return r.Value, r.Stamp, err
}

// Iterate implements engine.Reader. It ignores opts.KeysOnly.
func (f Format1) Iterate(opts engine.IterOptions) engine.Iterator {
	opts.KeysOnly = false
	return OldHead.Iterate(func(opts engine.IterOptions) engine.Iterator {
		return &format1Iterator{Iterator: f.Engine.Iterate(opts)}
	}, opts)
}

// Synced implements engine.Reader.
func (f Format1) Synced() engine.Position { return f.Engine.Synced() }

// Close closes the engine.
func (f Format1) Close() error { return f.Engine.Close() }

// whole moves the rest of a long key from the value to the key.
func whole(r engine.Row) (engine.Row, error) {
	if len(r.Key) <= int(OldHead) {
		return r, nil
	}
	n, size := binary.Uvarint(r.Value)
	if size <= 0 || n > uint64(len(r.Value)-size) {
		return r, fmt.Errorf("the stored suffix of a long key is malformed: %w", engine.ErrCorrupt)
	}
	r.Key, r.Value = slices.Concat(r.Key[:OldHead], r.Value[size:][:n]), r.Value[size:][n:]
	return r, nil
}

type format1Iterator struct {
	engine.Iterator
	row engine.Row
	err error
}

func (i *format1Iterator) Next() bool {
	if i.err != nil || !i.Iterator.Next() {
		return false
	}
	i.row, i.err = whole(i.Iterator.Row())
	return i.err == nil
}

func (i *format1Iterator) Row() engine.Row { return i.row }

func (i *format1Iterator) Err() error {
	if i.err != nil {
		return i.err
	}
	return i.Iterator.Err()
}
