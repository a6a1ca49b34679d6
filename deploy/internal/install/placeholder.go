package install

import (
	"errors"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// WritePlaceholder atomically creates member/snap/db with the content datadir.Placeholder. It does nothing if the
// directory "member" holds a file, or is a link or a mount point.
func WritePlaceholder(fs filesys.FS, dataDir string) error {
	member, temp := filepath.Join(dataDir, "member"), filepath.Join(dataDir, datadir.PlaceholderTemp)
	if removeEmpty(fs, filepath.Join(member, "snap"), member); !missing(member) {
		return nil
	}
	if err := fs.MkdirAll(filepath.Join(temp, "snap"), filesys.DirMode); err != nil {
		return err
	}
	if err := errors.Join(filesys.ReplaceFile(fs, filepath.Join(temp, "snap", "db"), []byte(datadir.Placeholder)), durable.SyncDirIn(fs, temp)); err != nil {
		return err
	}
	return durable.RenameIn(fs, temp, member)
}

// RemovePlaceholder atomically removes the directory "member" if it holds only the placeholder.
func RemovePlaceholder(fs filesys.FS, dataDir string) error {
	if !datadir.HasPlaceholder(dataDir) {
		return nil
	}
	temp := filepath.Join(dataDir, datadir.PlaceholderTemp)
	return errors.Join(fs.RemoveAll(temp), durable.RenameIn(fs, filepath.Join(dataDir, "member"), temp), fs.RemoveAll(temp))
}
