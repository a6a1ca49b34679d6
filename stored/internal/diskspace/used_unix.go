//go:build unix

package diskspace

import (
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"
)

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
