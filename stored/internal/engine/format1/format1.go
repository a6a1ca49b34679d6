// Package format1 reads a store of data format 1, for its conversion and for the offline tools.
//
// In that format the engine holds the only copy of all rows, and no digest covers them. This package
// therefore checks the engine's files against the record of the last sync, and keeps the engine from
// deleting tables.
package format1

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
)

// RefusalFiles returns the names and contents of the files that make release 0.1.0 refuse a directory.
// Each announces a version that one of the engines does not know.
func RefusalFiles() map[string][]byte {
	return map[string][]byte{
		badger.MarkerName:                  badger.SealMarker([]byte(`{"Version":3,"Note":"This store has data format 2 or later. Release 0.1.0 cannot open it."}`)),
		"marker.format-version.000001.999": nil,
	}
}

// Store reads an engine of data format 1. There the value of a long key begins with the length of
// the key's rest and that rest.
type Store struct {
	Engine engine.Engine
	// Position is that of the last sync.
	Position engine.Position
}

// Get implements engine.Reader.
func (s Store) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	r := engine.Row{Key: longkey.OldHead.Short(key)}
	var err error
	if r.Value, r.Stamp, err = engine.Get(s.Engine, r.Key, at); err == nil {
		r, err = whole(r)
	}
	if err == nil && !bytes.Equal(r.Key, key) {
		err = fmt.Errorf("the row of a long key holds a different key: %w", engine.ErrCorrupt)
	}
	return r.Value, r.Stamp, err
}

// Iterate implements engine.Reader.
func (s Store) Iterate(opts engine.IterOptions) engine.Iterator {
	return longkey.OldHead.Iterate(func(opts engine.IterOptions) engine.Iterator {
		return &iterator{Iterator: engine.Iterate(s.Engine, opts)}
	}, opts)
}

// Synced implements engine.Reader.
func (s Store) Synced() engine.Position { return s.Position }

// Close closes the engine.
func (s Store) Close() error { return s.Engine.Close() }

// whole moves the rest of a long key from the value to the key.
func whole(r engine.Row) (engine.Row, error) {
	if len(r.Key) <= int(longkey.OldHead) {
		return r, nil
	}
	n, size := binary.Uvarint(r.Value)
	if size <= 0 || n > uint64(len(r.Value)-size) {
		return r, fmt.Errorf("the stored suffix of a long key is malformed: %w", engine.ErrCorrupt)
	}
	r.Key, r.Value = slices.Concat(r.Key[:longkey.OldHead], r.Value[size:][:n]), r.Value[size:][n:]
	return r, nil
}

type iterator struct {
	engine.Iterator
	row engine.Row
	err error
}

func (i *iterator) Next() bool {
	if i.err != nil || !i.Iterator.Next() {
		return false
	}
	i.row, i.err = whole(i.Iterator.Row())
	return i.err == nil
}

func (i *iterator) Row() engine.Row { return i.row }

func (i *iterator) Err() error {
	if i.err != nil {
		return i.err
	}
	return i.Iterator.Err()
}
