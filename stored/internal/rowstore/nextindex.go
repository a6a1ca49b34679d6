package rowstore

import (
	"bytes"
	"errors"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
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

// VerifyIndex reads all blocks of the index, and returns the number of the users' keys at a stamp and the size of their
// values. It reads no segment. Nothing else may use the store during the call.
func (s *Store) VerifyIndex(at engine.Stamp, proceed func(done, total int64) error) (keys, valueBytes int64, err error) {
	var done int64
	var last []byte
	total := int64(len(s.view.Load().blocks))
	err = s.eachBlock(func(_ *block, entries []entry) error {
		for _, e := range entries { // the newest version of a key comes first
			if e.key[0] != row.PrefixKey || e.stamp > at || bytes.Equal(e.key, last) {
				continue
			}
			if last = e.key; e.size > 0 {
				keys, valueBytes = keys+1, valueBytes+int64(e.size)
			}
		}
		done++
		return proceed(done, total)
	})
	return keys, valueBytes, err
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
