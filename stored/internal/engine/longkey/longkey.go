// Package longkey lets an index hold keys of any length: engines take some up to
// engine.KeyBytesMax, etcd whatever fits a request.
//
// A key of up to HeadBytes is indexed as it is. A longer one is indexed by its head and
// the SHA-256 of the rest.
//
// No other key begins with such a head and is longer, so what shares a head lies
// together, in the place that order asks for, but among itself in the order of the
// hashes. An iterator that comes to a head therefore sorts what shares it, groupBytes
// at a time: keys that agree in their first 60 KiB cost a walk over them for each
// groupBytes that they hold, and all others nothing.
package longkey

import (
	"crypto/sha256"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// HeadBytes is the length up to which a key is indexed as it is.
const HeadBytes = 60 << 10

// groupBytes bounds what an iterator sorts at a time; one row may exceed it.
const groupBytes = 16 << 20

// limits are HeadBytes and groupBytes, except in tests.
type limits struct{ head, group int }

// Short returns the key under which a key is indexed.
func Short(key []byte) []byte { return limits{HeadBytes, groupBytes}.short(key) }

func (l limits) short(key []byte) []byte {
	if len(key) <= l.head {
		return key
	}
	rest := sha256.Sum256(key[l.head:])
	return append(append(make([]byte, 0, l.head+len(rest)), key[:l.head]...), rest[:]...)
}

// Walk iterates an index. The bounds and the order are those of short keys, but the rows have their
// whole keys.
type Walk func(engine.IterOptions) engine.Iterator

// Iterate returns the rows of an index with the bounds and the order of whole keys.
func Iterate(walk Walk, opts engine.IterOptions) engine.Iterator {
	return limits{HeadBytes, groupBytes}.iterate(walk, opts)
}
