//go:build unix

package diskspace

import (
	"math"

	"golang.org/x/sys/unix"
)

// Free returns the space that an unprivileged process can still use. A file system that
// reports no size, such as ramfs, counts as unlimited.
func Free(dir string) (int64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, err
	}
	if s.Blocks == 0 {
		return math.MaxInt64, nil
	}
	return int64(s.Bavail) * int64(s.Bsize), nil //nolint:unconvert // the fields' types differ between systems
}
