// Package filesys is the file system through which the daemons change their files: the Raft log, the segments, the
// markers and Pebble's index. Tests replace it to inject faults. Badger maps its files, and does not use it.
// Neither do the temporary files of external sorts.
package filesys

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
)

// DirMode is the mode of the directories that the daemons create.
const DirMode = 0o700

// FS is Pebble's file system with the operations that a preallocated log needs. Its paths must be those of the operating
// system, because Badger and the checks of a directory's identity use them directly.
type FS interface {
	vfs.FS
	// OpenFile is like os.OpenFile. Only the owner can read a file that it creates.
	OpenFile(name string, flag int) (File, error)
	// Flock creates a lock file if necessary, and takes its flock(2) lock without waiting.
	Flock(name string) (io.Closer, error)
}

// File is a file that OpenFile has opened.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.WriteCloser
	// Sync makes the data and the metadata durable.
	Sync() error
	// SyncData makes the data durable, and the metadata that is needed to read it.
	SyncData() error
	// Evict drops the file's clean pages from the page cache, if the system supports that.
	Evict() error
	Size() (int64, error)
	// Truncate cuts the file, or extends it with zeros.
	Truncate(size int64) error
	// Allocate extends the file with zeros, and reserves their space if the system supports that.
	Allocate(size int64) error
}

// ReadFile returns the content of a file.
func ReadFile(fs vfs.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(f)
	return content, errors.Join(err, f.Close())
}

// WriteFile opens a file for writing with further flags, creates it if necessary, and writes content at its start.
// With os.O_SYNC, the content is durable afterwards, but the file's name is not.
func WriteFile(fs FS, path string, flag int, content []byte) error {
	f, err := fs.OpenFile(path, os.O_WRONLY|os.O_CREATE|flag&^os.O_SYNC)
	if err != nil {
		return err
	}
	if _, err = f.Write(content); err == nil && flag&os.O_SYNC != 0 {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// ReplaceFile replaces the file at path atomically, and returns when the change is on disk.
func ReplaceFile(fs FS, path string, content []byte) error {
	if err := WriteFile(fs, path+durable.TempSuffix, os.O_TRUNC|os.O_SYNC, content); err != nil {
		return err
	}
	return durable.RenameIn(fs, path+durable.TempSuffix, path)
}

// MkdirTemp creates a directory in parent, which must exist, and returns its path. The name is prefix with a random suffix.
func MkdirTemp(fs vfs.FS, parent, prefix string) (string, error) {
	const suffixLength = 12
	if _, err := fs.Stat(parent); err != nil {
		return "", err
	}
	dir := filepath.Join(parent, prefix+rand.Text()[:suffixLength])
	return dir, fs.MkdirAll(dir, DirMode)
}

// Match returns the paths of the entries of dir whose names match a valid pattern of filepath.Match. A missing
// directory has no entries.
func Match(fs vfs.FS, dir, pattern string) (paths []string, err error) {
	names, err := fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	slices.Sort(names)
	for _, name := range names {
		if ok, _ := filepath.Match(pattern, name); ok {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths, err
}
