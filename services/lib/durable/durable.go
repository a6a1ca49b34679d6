// Package durable replaces files so that a crash or a power cut leaves the old or the new content, and locks
// files and directories against other processes.
package durable

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// TempSuffix ends the name of the temporary file. A crash can leave that file behind; the next write reuses it.
const TempSuffix = ".new"

// File is an open file or directory.
type File interface {
	io.WriteCloser
	Sync() error
}

// FS is a file system in which tests can simulate faults and power cuts, such as Pebble's vfs.FS.
type FS[F File] interface {
	OpenDir(dir string) (F, error)
	Rename(from, to string) error
}

type osFS struct{}

func (osFS) OpenDir(dir string) (*os.File, error) { return os.Open(dir) }
func (osFS) Rename(from, to string) error         { return os.Rename(from, to) }

// WriteFile replaces the file at path, and returns when the change is on disk.
func WriteFile(path string, content []byte, mode fs.FileMode) error {
	return WriteFileIn(osFS{}, path, content, func(temp string) (*os.File, error) {
		return os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	})
}

// WriteFileIn is WriteFile on the given file system. create must return an empty file.
func WriteFileIn[F File](disk FS[F], path string, content []byte, create func(temp string) (F, error)) error {
	f, err := create(path + TempSuffix)
	if err != nil {
		return err
	}
	if _, err = f.Write(content); err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return RenameIn(disk, path+TempSuffix, path)
}

// Rename moves a file or a directory, and syncs the old and the new parent. The caller must have synced the content.
func Rename(from, to string) error { return RenameIn(osFS{}, from, to) }

// RenameIn is Rename on the given file system.
func RenameIn[F File](disk FS[F], from, to string) error {
	if err := disk.Rename(from, to); err != nil {
		return err
	}
	// The new parent is synced first, so that a power cut cannot lose both names.
	oldParent, newParent := filepath.Dir(filepath.Clean(from)), filepath.Dir(filepath.Clean(to))
	if err := SyncDirIn(disk, newParent); err != nil || oldParent == newParent {
		return err
	}
	return SyncDirIn(disk, oldParent)
}

// SyncDirIn returns when the creations, renames and removals in a directory are on disk. It skips a directory that the
// process has no permission to read, such as the parent of a data directory, because a sync needs that permission.
func SyncDirIn[F File](disk FS[F], dir string) error {
	d, err := disk.OpenDir(dir)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
