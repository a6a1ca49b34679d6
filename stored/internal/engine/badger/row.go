package badger

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// rowPrefix is the first byte of every key. Badger refuses keys that begin like its
// own, so a caller's key never stands first.
const rowPrefix = 'r'

// anchorKey is the only key that is not a row. It keeps the highest version in existence when Purge
// removes the row that had it.
const anchorKey = 'a'

// First byte of every value, which also keeps it from being empty.
const (
	kindInline = 1
	kindApart  = 2 // a pointer; see format1.go
)

const (
	// valueLogThreshold is the size from which Badger would move a value out. None
	// in a table is as large.
	valueLogThreshold = 512 << 10
	// headBytes: kind and checksum.
	headBytes = 5
)

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// checksum of a row: of all that identifies it and all it holds.
func checksum(key []byte, s engine.Stamp, body []byte) uint32 {
	// The stamp, big endian, by the table: as a slice it would be an allocation for every row.
	table, sum := castagnoli(), ^uint32(0)
	for shift := 56; shift >= 0; shift -= 8 {
		sum = table[byte(sum)^byte(s>>shift)] ^ sum>>8
	}
	sum = crc32.Update(^sum, table, key)
	return crc32.Update(sum, table, body)
}

// appendRowKey appends Badger's key of a row.
func appendRowKey(buf, key []byte) []byte {
	return append(append(buf, rowPrefix), key...)
}

// appendValue appends one of Badger's values.
func appendValue(buf []byte, kind byte, key []byte, s engine.Stamp, body []byte) []byte {
	buf = append(buf, kind)
	buf = binary.BigEndian.AppendUint32(buf, checksum(key, s, body))
	return append(buf, body...)
}

// splitValue checks one of Badger's values and returns what it holds: a value, or a
// pointer to it.
func splitValue(raw, key []byte, s engine.Stamp) (kind byte, body []byte, err error) {
	if len(raw) < headBytes {
		return 0, nil, fmt.Errorf("badger: the value of %q@%d is too short (%d bytes): %w", key, s, len(raw), engine.ErrCorrupt)
	}
	kind, body = raw[0], raw[headBytes:]
	switch {
	case binary.BigEndian.Uint32(raw[1:]) != checksum(key, s, body):
		return 0, nil, fmt.Errorf("badger: row %q@%d fails its checksum: %w", key, s, engine.ErrCorrupt)
	case kind != kindInline && (kind != kindApart || len(body) != pointerBytes):
		return 0, nil, fmt.Errorf("badger: row %q@%d has the unknown kind %d: %w", key, s, kind, engine.ErrCorrupt)
	}
	return kind, body, nil
}
