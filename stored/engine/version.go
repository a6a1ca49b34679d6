package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

const (
	escape     = 0x00
	escapeZero = 0xff // after escape: a zero byte of the key
	escapeEnd  = 0x01 // after escape: the end of the key
	stampBytes = 8
)

// AppendVersion appends an encoding of a key and a stamp to dst. The bytewise order of the encodings is
// the order of rows, so the encoding with MaxStamp precedes all rows of a key. An encoding has at most
// 2*len(key)+10 bytes. The format will not change.
func AppendVersion(dst, key []byte, stamp Stamp) []byte {
	for {
		before, after, found := bytes.Cut(key, []byte{escape})
		if dst = append(dst, before...); !found {
			return binary.BigEndian.AppendUint64(append(dst, escape, escapeEnd), ^uint64(stamp))
		}
		dst, key = append(dst, escape, escapeZero), after
	}
}

// ParseVersion is the inverse of AppendVersion. The key may share the memory of encoded. The error for
// malformed bytes wraps ErrCorrupt.
func ParseVersion(encoded []byte) (key []byte, stamp Stamp, err error) {
	end := len(encoded) - stampBytes - 2
	if end < 0 || encoded[end] != escape || encoded[end+1] != escapeEnd {
		return nil, 0, fmt.Errorf("malformed version %.80x: %w", encoded, ErrCorrupt)
	}
	key, stamp = encoded[:end:end], Stamp(^binary.BigEndian.Uint64(encoded[end+2:]))
	zeros := bytes.Count(key, []byte{escape})
	if zeros == 0 {
		return key, stamp, nil
	}
	if key = bytes.ReplaceAll(key, []byte{escape, escapeZero}, []byte{escape}); len(key) != end-zeros {
		return nil, 0, fmt.Errorf("malformed version %.80x: %w", encoded, ErrCorrupt)
	}
	return key, stamp, nil
}
