// Package longkey lets an engine hold keys of any length: engines take some up to
// engine.KeyBytesMax, etcd whatever fits a request.
//
// A key of up to HeadBytes is the engine's own. A longer one is kept by its head and
// the SHA-256 of the rest, and the rest stands before the value:
//
//	key                   value
//	head sha256(rest)     bytes of rest, rest, value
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
	"io"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// HeadBytes is the length up to which a key is the engine's own.
const HeadBytes = 60 << 10

// groupBytes bounds what an iterator sorts at a time; one row may exceed it.
const groupBytes = 16 << 20

// Engine is an engine.Engine for keys of any length.
type Engine struct {
	engine.Engine
	head, group int
}

var (
	_ engine.Reclaimer = (*Engine)(nil)
	_ engine.Loader    = (*Engine)(nil)
)

// New returns an engine on e, which nobody else may use from here on.
func New(e engine.Engine) *Engine { return &Engine{Engine: e, head: HeadBytes, group: groupBytes} }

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
				r.Key, r.Value = e.short(r.Key), e.joined(r.Key[e.head:], r.Value)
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

func (e *Engine) joined(rest, value []byte) []byte {
	b := make([]byte, 0, binary.MaxVarintLen64+len(rest)+len(value))
	b = binary.AppendUvarint(b, uint64(len(rest)))
	return append(append(b, rest...), value...)
}

// split is the inverse of joined.
func split(b []byte) (rest, value []byte, err error) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n > uint64(len(b)-size) {
		return nil, nil, fmt.Errorf("the rest of a long key: %w", engine.ErrCorrupt)
	}
	b = b[size:]
	return b[:n:n], b[n:], nil
}

// Get implements engine.Engine.
func (e *Engine) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	value, stamp, err := e.Engine.Get(e.short(key), at)
	if err != nil || len(key) <= e.head {
		return value, stamp, err
	}
	rest, value, err := split(value)
	if err == nil && !bytes.Equal(rest, key[e.head:]) {
		err = fmt.Errorf("another long key is in this one's place: %w", engine.ErrCorrupt)
	}
	return value, stamp, err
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

// Load implements engine.Loader. The engine's own way wants rows in the engine's
// order, which long keys are not in, so from the first of those on they are committed.
func (e *Engine) Load(rows engine.Rows) error {
	l, ok := e.Engine.(engine.Loader)
	if !ok {
		return engine.CommitAll(e, rows)
	}
	var left []engine.Row
	err := l.Load(func() ([]engine.Row, error) {
		if len(left) > 0 {
			return nil, io.EOF
		}
		run, err := rows()
		if err != nil {
			return nil, err
		}
		n := e.firstLong(run)
		left = run[n:]
		return run[:n], nil
	})
	if err != nil || len(left) == 0 {
		return err
	}
	return engine.CommitAll(e, func() ([]engine.Row, error) {
		if run := left; run != nil {
			left = nil
			return run, nil
		}
		return rows()
	})
}
