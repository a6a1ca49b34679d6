package datadir

import (
	"fmt"
	"os"
	"path/filepath"
)

// A command fills a member's data directory in one of these subdirectories, and removes the subdirectory last.
const (
	UnfinishedRestore   = "restore.unfinished"
	UnfinishedMigration = "migrate.unfinished"
)

// ReplacedPrefix begins the name of a subdirectory with the data that a restore has replaced.
const ReplacedPrefix = "restore.replaced-"

// CheckFinished returns an error if a restore or a migration has not finished. dir is the data directory of a member,
// or the directory of a daemon in it.
func CheckFinished(dir string) error {
	dirs := []string{dir}
	if name := filepath.Base(dir); name == "store" || name == "consensus" {
		dirs = append(dirs, filepath.Join(dir, ".."))
	}
	for _, dir := range dirs {
		if _, err := os.Lstat(filepath.Join(dir, UnfinishedRestore)); err == nil {
			return fmt.Errorf("%s holds an unfinished restore: wait until the restore has finished, or run it again; "+
				"to start without its data, move %s away", dir, filepath.Join(dir, UnfinishedRestore))
		}
		if _, err := os.Lstat(filepath.Join(dir, UnfinishedMigration)); err == nil {
			return fmt.Errorf(`%s holds an unfinished migration: wait until "quartet migrate" has finished, or run it again; `+
				"to start without its data, move %s away", dir, filepath.Join(dir, UnfinishedMigration))
		}
	}
	return nil
}
