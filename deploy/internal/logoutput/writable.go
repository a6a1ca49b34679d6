package logoutput

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// checkWritable reports why the process could not append to the file at path, or create it. makesDirs says that
// missing parent directories will be created.
func checkWritable(path string, makesDirs bool) error {
	info, err := os.Stat(path)
	switch {
	case err == nil && info.IsDir():
		return syscall.EISDIR
	case err == nil:
		return unix.Access(path, unix.W_OK) // opening and closing a named pipe would end its reader
	case !errors.Is(err, fs.ErrNotExist):
		return errors.Unwrap(err)
	}
	dir := filepath.Dir(path)
	for makesDirs && dir != filepath.Dir(dir) {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		dir = filepath.Dir(dir)
	}
	// Permissions do not show whether a file system accepts new files, least of all for root.
	probe, err := os.CreateTemp(dir, ".quartet-probe-")
	if err != nil {
		return errors.Unwrap(err)
	}
	return errors.Join(os.Remove(probe.Name()), probe.Close())
}
