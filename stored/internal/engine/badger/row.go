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

// First byte of every value, which also keeps it from being empty.
const (
	kindInline = 1
	kindApart  = 2 // a pointer; see SoleCopy
)

const (
	// valueLogThreshold is the size from which Badger would move a value out. None
	// in a table is as large.
	valueLogThreshold = 512 << 10
	// headBytes: kind and checksum.
	headBytes = 5
)

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// Checksum returns the CRC-32C of a row's stamp, key and value.
func Checksum(key []byte, s engine.Stamp, body []byte) uint32 {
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
func appendValue(buf []byte, key []byte, s engine.Stamp, body []byte) []byte {
	buf = append(buf, kindInline)
	buf = binary.BigEndian.AppendUint32(buf, Checksum(key, s, body))
	return append(buf, body...)
}

// decode verifies one of Badger's values and returns the row's value, which may be a part of raw.
func (e *Engine) decode(raw, key []byte, s engine.Stamp) ([]byte, error) {
	switch {
	case len(raw) < headBytes || binary.BigEndian.Uint32(raw[1:]) != Checksum(key, s, raw[headBytes:]):
		return nil, fmt.Errorf("badger: row %q@%d fails its checksum: %w", key, s, engine.ErrCorrupt)
	case raw[0] == kindInline:
		return raw[headBytes:], nil
	case raw[0] == kindApart && e.config.SoleCopy != nil:
		return e.config.SoleCopy.ReadValue(raw[headBytes:], key, s)
	}
	return nil, fmt.Errorf("badger: row %q@%d has the unknown kind %d: %w", key, s, raw[0], engine.ErrCorrupt)
}
