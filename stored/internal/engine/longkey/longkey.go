// Package longkey lets an index hold keys of any length. Engines accept keys up to
// engine.KeyBytesMax, whereas etcd accepts any key that fits in a request.
//
// A key of up to HeadBytes is indexed unchanged. A longer key is indexed by its first HeadBytes (the
// head) and the SHA-256 of the remainder.
//
// Long keys with the same head are therefore adjacent in the index, and their group is at the correct
// place in key order. Within the group they are in hash order. An iterator sorts each group that it
// reaches, groupBytes at a time, and scans the group once for each such part. Short keys have no
// extra cost.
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
