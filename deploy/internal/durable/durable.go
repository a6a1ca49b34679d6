// Package durable replaces small files so that a crash or a power cut leaves the old or the new content.
package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// TempSuffix ends the name of the temporary file. A crash can leave that file behind; the next write reuses it.
const TempSuffix = ".new"

// WriteFile replaces the file at path, and returns when the change is on disk.
func WriteFile(path string, content []byte, mode fs.FileMode) error {
	temp := path + TempSuffix
	if err := os.WriteFile(temp, content, mode); err != nil {
		return err
	}
	if err := Sync(temp); err != nil {
		return err
	}
	if err := os.Rename(temp, path); err != nil {
		return err
	}
	return Sync(filepath.Dir(path))
}

// Sync returns when a file's content, or a directory's entries, are on disk.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
