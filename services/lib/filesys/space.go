package filesys

import (
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// diskBytesMin is the smallest credible size of a disk. No member fits on a smaller one, and mounts without a size report
// 0 or a few blocks.
const diskBytesMin = 16 << 20

// Space returns the size of the disk that holds dir, and the space that an unprivileged process can still use.
// If the mount reports no credible size, Space returns an error and math.MaxInt64 for both numbers.
func Space(fs vfs.FS, dir string) (size, free int64, err error) {
	usage, err := fs.GetDiskUsage(dir)
	if err != nil {
		return math.MaxInt64, math.MaxInt64, err
	}
	if usage.TotalBytes < diskBytesMin || usage.TotalBytes > math.MaxInt64 {
		return math.MaxInt64, math.MaxInt64, fmt.Errorf("the mount reports a size of %d bytes", usage.TotalBytes)
	}
	return int64(usage.TotalBytes), int64(min(usage.AvailBytes, usage.TotalBytes)), nil
}
