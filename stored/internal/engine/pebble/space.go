package pebble

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// measuredFS reports unlimited space for a mount without a size. Pebble would log an error after each removal of a file.
type measuredFS struct{ vfs.FS }

func (m measuredFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	size, free, _ := filesys.Space(m.FS, dir) // the store warns at its start
	return vfs.DiskUsage{TotalBytes: uint64(size), AvailBytes: uint64(free), UsedBytes: uint64(size - free)}, nil
}
