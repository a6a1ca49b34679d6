package staging

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/services/durable"
)

// WritePlaceholder atomically creates member/snap/db with the content datadir.Placeholder. It does nothing if the
// directory "member" holds a file, or is a link or a mount point.
func WritePlaceholder(dataDir string) error {
	member, temp := filepath.Join(dataDir, "member"), filepath.Join(dataDir, datadir.PlaceholderTemp)
	// These calls remove only empty directories.
	_ = syscall.Rmdir(filepath.Join(member, "snap"))
	_ = syscall.Rmdir(member)
	if _, err := os.Lstat(member); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(filepath.Join(temp, "snap"), 0o700); err != nil {
		return err
	}
	if err := errors.Join(durable.WriteFile(filepath.Join(temp, "snap", "db"), []byte(datadir.Placeholder), 0o600), durable.SyncDir(temp)); err != nil {
		return err
	}
	return durable.Rename(temp, member)
}

// RemovePlaceholder atomically removes the directory "member" if it holds only the placeholder.
func RemovePlaceholder(dataDir string) error {
	if !datadir.HasPlaceholder(dataDir) {
		return nil
	}
	temp := filepath.Join(dataDir, datadir.PlaceholderTemp)
	return errors.Join(os.RemoveAll(temp), durable.Rename(filepath.Join(dataDir, "member"), temp), os.RemoveAll(temp))
}
