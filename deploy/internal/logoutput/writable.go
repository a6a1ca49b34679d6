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
	case err == nil && info.Mode().Type() == fs.ModeNamedPipe:
		return unix.Access(path, unix.W_OK) // opening and closing a named pipe would end its reader
	case err == nil:
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return errors.Unwrap(err)
		}
		return file.Close()
	case !errors.Is(err, fs.ErrNotExist):
		return errors.Unwrap(err)
	}
	_, err = os.Readlink(path)
	if err == nil {
		return nil // the file will be in the directory of the link's target; Open reports a failure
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
	_ = probe.Close()
	_ = os.Remove(probe.Name()) // fails in an append-only directory, which can still hold the log
	return nil
}
