package pebble

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// rowPrefix begins the keys of rows, syncedKey is the one other.
const rowPrefix = 'r'

var syncedKey = []byte("synced")

const (
	escape     = 0x00
	escapeZero = 0xff // behind escape: a zero byte of the key
	escapeEnd  = 0x01 // behind escape: the key ends
	stampBytes = 8
)

// appendPrefix appends what the keys of all versions of a row begin with.
func appendPrefix(b, key []byte) []byte {
	b = append(b, rowPrefix)
	for {
		i := bytes.IndexByte(key, escape)
		if i < 0 {
			return append(append(b, key...), escape, escapeEnd)
		}
		b = append(append(b, key[:i]...), escape, escapeZero)
		key = key[i+1:]
	}
}

// appendKey appends the key of a version. Newer ones come first.
func appendKey(b, key []byte, s engine.Stamp) []byte {
	return binary.BigEndian.AppendUint64(appendPrefix(b, key), ^uint64(s))
}

// appendEnd appends the first key behind all versions of a row.
func appendEnd(b, key []byte) []byte {
	b = appendPrefix(b, key)
	b[len(b)-1]++
	return b
}

// bounds are the keys of all rows in [lower, upper).
func bounds(lower, upper []byte) (from, to []byte) {
	from = appendPrefix(nil, lower)
	if upper == nil {
		return from, []byte{rowPrefix + 1}
	}
	return from, appendPrefix(nil, upper)
}

// parseKey is the inverse of appendKey; the key is a copy.
func parseKey(b []byte) (key []byte, s engine.Stamp, err error) {
	end := len(b) - stampBytes
	if end < 3 || b[0] != rowPrefix || b[end-2] != escape || b[end-1] != escapeEnd {
		return nil, 0, fmt.Errorf("pebble: malformed key %x: %w", b, engine.ErrCorrupt)
	}
	s = engine.Stamp(^binary.BigEndian.Uint64(b[end:]))
	b = b[1 : end-2]
	key = make([]byte, 0, len(b))
	for {
		i := bytes.IndexByte(b, escape)
		if i < 0 {
			return append(key, b...), s, nil
		}
		if i+1 == len(b) || b[i+1] != escapeZero {
			return nil, 0, fmt.Errorf("pebble: malformed key %x: %w", b, engine.ErrCorrupt)
		}
		key = append(append(key, b[:i]...), escape)
		b = b[i+2:]
	}
}
