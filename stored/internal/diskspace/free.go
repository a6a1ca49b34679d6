package diskspace

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

const (
	// A reserve takes at most one of this many parts of a disk.
	reserveParts = 4
	// reserveBytesMin is more than the 16 MiB below which Badger pauses.
	reserveBytesMin = 20 << 20
)

// Free returns the space that an unprivileged process can still use. A mount that reports no credible size, such as
// ramfs, counts as unlimited. Free fails only if dir does not exist.
func Free(disk vfs.FS, dir string) (int64, error) {
	_, free, err := filesys.Space(disk, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	return free, nil
}

// ReserveMax returns the most space that a default limit may keep free on the disk that holds dir.
func ReserveMax(disk vfs.FS, dir string) int64 {
	size, _, _ := filesys.Space(disk, dir) // a disk without a size counts as large
	return max(size/reserveParts, reserveBytesMin)
}
