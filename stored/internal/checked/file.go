// Package checked adds checksums to a store's small files, and reports unreadable data as engine.ErrCorrupt.
package checked

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write replaces the file at path with content and its CRC-32C. After a power cut the file has
// either the old or the new content.
func Write(disk vfs.FS, path string, content []byte) error {
	content = binary.BigEndian.AppendUint32(content, crc32.Checksum(content, castagnoli))
	return durable.WriteFileIn(disk, path, content, func(temp string) (vfs.File, error) {
		return disk.Create(temp, vfs.WriteCategoryUnspecified)
	})
}

// Read returns the content that Write stored. It returns engine.ErrCorrupt if the file is missing
// or fails its checksum.
func Read(disk vfs.FS, path string) ([]byte, error) {
	raw, err := filesys.ReadFile(disk, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s is missing", engine.ErrCorrupt, path)
	}
	if err != nil {
		return nil, err
	}
	end := len(raw) - crc32.Size
	if end <= 0 || binary.BigEndian.Uint32(raw[end:]) != crc32.Checksum(raw[:end], castagnoli) {
		return nil, fmt.Errorf("%w: %s fails its checksum", engine.ErrCorrupt, path)
	}
	return raw[:end], nil
}
