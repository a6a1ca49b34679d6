package rowstore

import (
	"errors"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/durable"
)

// CheckManifest returns a StaleError if the store's own index knows records that the manifest does not list. It is
// for a store that was opened with Config.IndexDir, and does not need the engine of that other index.
func (s *Store) CheckManifest() error {
	v, err := readBlocks(s.config.FS, s.config.FS.PathJoin(s.config.Dir, blocksName))
	if err != nil {
		return nil // as for Open, an unreadable index is no evidence against the segments
	}
	return s.checkManifest(v)
}

func (s *Store) checkManifest(v *view) error {
	if end := s.log.Synced(); v.indexed > end.Next {
		return &StaleError{Position: end.Position, Listed: end.Next, Indexed: v.indexed}
	}
	return nil
}

// MoveIndex replaces the index of the closed store in dir with the complete index that was built in the directory from.
// After an interruption, the caller must call it again before it opens the store.
func MoveIndex(disk vfs.FS, from, dir string) error {
	for _, name := range []string{indexDir, blocksName} {
		next, present := disk.PathJoin(from, name), disk.PathJoin(dir, name)
		if _, err := disk.Stat(next); errors.Is(err, os.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		if err := disk.RemoveAll(present); err != nil {
			return err
		}
		if err := durable.RenameIn(disk, next, present); err != nil {
			return err
		}
	}
	return disk.RemoveAll(disk.PathJoin(dir, rebuildName))
}
