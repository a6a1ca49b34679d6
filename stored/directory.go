package stored

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// directoryCheckInterval is the pause between two checks of the data directory.
const directoryCheckInterval = time.Second

var errRemoved = errors.New("files of the running store were removed")

// lockDirectory creates and locks the data directory, unless the store already holds the directory at that path.
func (s *Stored) lockDirectory() error {
	if s.config.Engine == EngineMemory {
		return nil
	}
	if now, err := os.Stat(s.config.DataDir); err == nil && os.SameFile(now, s.locked) {
		return nil
	}
	release, err := s.dir.Create()
	if err != nil {
		return err
	}
	if s.release != nil {
		s.release()
	}
	s.release = release
	s.locked, err = os.Stat(s.config.DataDir)
	return err
}

// watchDirectory returns errRemoved when the store's files are gone. An idle store would not notice that,
// because its files stay open. It also lists the kept stores, so that GetStatus does not wait for the disk.
func (s *Stored) watchDirectory(ctx context.Context) error {
	for !s.dir.Removed() {
		s.kept.Store(new(s.dir.Kept()))
		select {
		case <-clock.Next(directoryCheckInterval):
		case <-ctx.Done():
			return nil
		}
	}
	return errRemoved
}
