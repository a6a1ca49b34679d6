// Package longkey lets an index hold keys of any length. etcd accepts any key that fits in a request. An engine
// accepts keys up to engine.KeyBytesMax, and needs several times their length in memory when it writes a table.
//
// A key up to the length of the index's Head is indexed unchanged. A longer key is indexed by its first bytes
// (the head) and the SHA-256 of the remainder.
//
// Long keys with the same head are therefore adjacent in the index, and their group is at the correct
// place in key order. Within the group they are in hash order. An iterator reads and sorts each whole group
// that it reaches. It needs about 200 bytes for each key of the group, and keeps up to keptBytesMax of the
// rows. Short keys have no extra cost.
package longkey

import (
	"crypto/sha256"

	public "github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Head is the length up to which an index holds keys unchanged.
type Head int

const (
	// NewHead is the Head of a new index. Two such keys fit in a block of an engine.
	NewHead Head = 1792
	// OldHead is the Head of data format 1, and of an index that release 0.2.0 has built.
	OldHead Head = 60 << 10
)

// The short keys of a new index fit in every engine. Only the built-in engines have indexes with OldHead.
const _ = uint(public.KeyBytesMax - NewHead - sha256.Size)

// keptBytesMax bounds the rows of a group that an iterator keeps. It reads the others again when their turn comes.
const keptBytesMax = 4 << 20

// Short returns the key under which a key is indexed.
func (h Head) Short(key []byte) []byte {
	if len(key) <= int(h) {
		return key
	}
	rest := sha256.Sum256(key[h:])
	return append(append(make([]byte, 0, int(h)+len(rest)), key[:h]...), rest[:]...)
}

// Walk iterates an index. The bounds and the order are those of short keys, but the rows have their
// whole keys.
type Walk func(engine.IterOptions) engine.Iterator

// Iterate returns the rows of an index with the bounds and the order of whole keys.
func (h Head) Iterate(walk Walk, opts engine.IterOptions) engine.Iterator {
	return h.iterate(walk, opts, keptBytesMax)
}
