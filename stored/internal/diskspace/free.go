package diskspace

import (
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Free returns the space that an unprivileged process can still use. A file system that
// reports no size, such as ramfs, counts as unlimited.
func Free(disk vfs.FS, dir string) (int64, error) {
	usage, err := disk.GetDiskUsage(dir)
	if err == nil && usage.TotalBytes == 0 {
		return math.MaxInt64, nil
	}
	return int64(usage.AvailBytes), err
}
