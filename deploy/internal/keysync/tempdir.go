package keysync

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/durable"
)

const (
	tempPrefix = "quartet-undo-"
	// tempMarker is created once a directory is locked. A directory without it is never removed by another run.
	tempMarker = "temporary-undo-files"
)

// TempDir creates a private directory in parent, and returns a function that removes it. It first removes the
// directories of killed runs, which hold plaintext.
func TempDir(parent string) (dir string, cleanup func() error, err error) {
	entries, err := os.ReadDir(parent)
	if err != nil {
		return "", nil, err
	}
	for _, entry := range entries {
		if !entry.IsDir() || !strings.HasPrefix(entry.Name(), tempPrefix) {
			continue
		}
		old := filepath.Join(parent, entry.Name())
		if _, err := os.Lstat(filepath.Join(old, tempMarker)); err == nil {
			if cleanup, err := lockDir(old); err == nil {
				_ = cleanup() // the directory may belong to another user
			}
		}
	}
	if dir, err = os.MkdirTemp(parent, tempPrefix); err != nil {
		return "", nil, err
	}
	if cleanup, err = lockDir(dir); err != nil {
		return "", nil, errors.Join(err, os.Remove(dir))
	}
	dir = filepath.Join(dir, tempMarker)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", nil, errors.Join(err, cleanup())
	}
	return dir, cleanup, nil
}

func lockDir(dir string) (cleanup func() error, err error) {
	f, err := durable.Lock(dir)
	if err != nil {
		return nil, err
	}
	return func() error { return errors.Join(os.RemoveAll(dir), f.Close()) }, nil
}
