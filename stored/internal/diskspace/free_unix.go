//go:build unix

package diskspace

import (
	"io/fs"
	"math"
	"path/filepath"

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

// Used returns the space that the files below dir occupy. It skips the files that it cannot read.
func Used(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var stat unix.Stat_t
		if unix.Lstat(path, &stat) == nil {
			bytes += stat.Blocks * 512
		}
		return nil
	})
	return bytes
}
