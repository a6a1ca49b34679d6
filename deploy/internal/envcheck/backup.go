package envcheck

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// prepareBackupDir gives the backup's default directory, which Docker creates as root, to the backup's user. A directory
// without a backup gets a copy of the backup in the volume of release 0.10.0.
func (c *envCheck) prepareBackupDir() error {
	source, target := filepath.Join(c.oldBackupDir, "backups"), filepath.Join(c.backupDir, "backups")
	err := errors.Join(os.Chown(c.backupDir, c.user, c.user), syscall.Setgid(c.user), syscall.Setuid(c.user))
	if err != nil || isOn("QUARTET_BACKUP_DIR") || isMissing(source) || !isMissing(target) {
		return err
	}
	partial := target + ".partial"
	err = errors.Join(os.RemoveAll(partial), os.Mkdir(partial, 0o700), os.CopyFS(partial, os.DirFS(source)))
	if err != nil {
		return fmt.Errorf("copying the backup from the volume backups: %w", errors.Join(err, os.RemoveAll(partial)))
	}
	unix.Sync()
	return os.Rename(partial, target)
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}
