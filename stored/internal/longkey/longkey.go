// Package longkey lets an engine hold keys of any length: engines take some up to
// engine.KeyBytesMax, etcd whatever fits a request.
//
// A key of up to HeadBytes is the engine's own. A longer one is kept by its head and
// the SHA-256 of the rest. A Resolver finds the whole key from the row's value.
//
// No other key begins with such a head and is longer, so what shares a head lies
// together, in the place that order asks for, but among itself in the order of the
// hashes. An iterator that comes to a head therefore sorts what shares it, groupBytes
// at a time: keys that agree in their first 60 KiB cost a walk over them for each
// groupBytes that they hold, and all others nothing.
package longkey

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// HeadBytes is the length up to which a key is the engine's own.
const HeadBytes = 60 << 10

// groupBytes bounds what an iterator sorts at a time; one row may exceed it.
const groupBytes = 16 << 20

// Resolver returns the row as it was committed for a row of the engine with a shortened key. If ok
// is false, the row does not count.
type Resolver func(short engine.Row) (whole engine.Row, ok bool, err error)

// Engine is an engine.Engine for keys of any length.
type Engine struct {
	engine.Engine
	resolve     Resolver
	head, group int
}

var _ engine.Reclaimer = (*Engine)(nil)

// New returns an engine on e, which nobody else may use from here on.
func New(e engine.Engine, resolve Resolver) *Engine {
	return &Engine{Engine: e, resolve: resolve, head: HeadBytes, group: groupBytes}
}

// Format1 is the Resolver of data format 1. There the value begins with the length of the key's rest
// and that rest.
func Format1(r engine.Row) (engine.Row, bool, error) {
	n, size := binary.Uvarint(r.Value)
	if size <= 0 || n > uint64(len(r.Value)-size) || len(r.Key) < sha256.Size {
		return r, false, fmt.Errorf("the rest of a long key: %w", engine.ErrCorrupt)
	}
	r.Key, r.Value = slices.Concat(r.Key[:len(r.Key)-sha256.Size], r.Value[size:][:n]), r.Value[size:][n:]
	return r, true, nil
}

// short is what the engine knows a key by.
func (e *Engine) short(key []byte) []byte {
	if len(key) <= e.head {
		return key
	}
	rest := sha256.Sum256(key[e.head:])
	return append(append(make([]byte, 0, e.head+len(rest)), key[:e.head]...), rest[:]...)
}

// Commit implements engine.Engine.
func (e *Engine) Commit(pos engine.Position, rows []engine.Row) error {
	if e.firstLong(rows) < len(rows) {
		rows = append([]engine.Row(nil), rows...)
		for i := range rows {
			if r := &rows[i]; len(r.Key) > e.head {
				r.Key = e.short(r.Key)
			}
		}
	}
	return e.Engine.Commit(pos, rows)
}

func (e *Engine) firstLong(rows []engine.Row) int {
	for i := range rows {
		if len(rows[i].Key) > e.head {
			return i
		}
	}
	return len(rows)
}

// Get implements engine.Engine.
func (e *Engine) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	short := e.short(key)
	value, stamp, err := e.Engine.Get(short, at)
	if err != nil || len(key) <= e.head {
		return value, stamp, err
	}
	r, ok, err := e.resolve(engine.Row{Key: short, Value: value, Stamp: stamp})
	switch {
	case err != nil:
		return nil, 0, err
	case !ok:
		return nil, 0, engine.ErrNotFound
	case !bytes.Equal(r.Key, key):
		return nil, 0, fmt.Errorf("another long key is in this one's place: %w", engine.ErrCorrupt)
	}
	return r.Value, stamp, nil
}

// Purge implements engine.Engine.
func (e *Engine) Purge(floor engine.Stamp, versions []engine.Version) error {
	var own []engine.Version
	for i := range versions {
		if len(versions[i].Key) <= e.head {
			continue
		}
		if own == nil {
			own = append(own, versions...)
		}
		own[i].Key = e.short(versions[i].Key)
	}
	if own == nil {
		own = versions
	}
	return e.Engine.Purge(floor, own)
}

// Reclaim implements engine.Reclaimer; it does nothing for an engine that does not.
func (e *Engine) Reclaim() error { return engine.Reclaim(e.Engine) }
