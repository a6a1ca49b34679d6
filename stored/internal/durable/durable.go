// Package durable writes small files that are replaced atomically and carry a checksum.
package durable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write replaces the file at path with content and its CRC-32C. After a power cut the file has
// either the old or the new content.
func Write(disk vfs.FS, path string, content []byte) error {
	f, err := disk.Create(path+".new", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(binary.BigEndian.AppendUint32(content, crc32.Checksum(content, castagnoli)))
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := disk.Rename(path+".new", path); err != nil {
		return err
	}
	return SyncDir(disk, disk.PathDir(path))
}

// Read returns the content that Write stored. It returns engine.ErrCorrupt if the file is missing
// or fails its checksum.
func Read(disk vfs.FS, path string) ([]byte, error) {
	f, err := disk.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s is missing", engine.ErrCorrupt, path)
	}
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(f)
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	end := len(raw) - crc32.Size
	if end <= 0 || binary.BigEndian.Uint32(raw[end:]) != crc32.Checksum(raw[:end], castagnoli) {
		return nil, fmt.Errorf("%w: %s fails its checksum", engine.ErrCorrupt, path)
	}
	return raw[:end], nil
}

// SyncDir makes the creations, renames and removals in a directory durable.
func SyncDir(disk vfs.FS, dir string) error {
	d, err := disk.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
