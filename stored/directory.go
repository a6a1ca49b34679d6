package stored

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	dirlayout "github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// directoryCheckInterval is the pause between two checks of the data directory.
const directoryCheckInterval = time.Second

var errRemoved = errors.New("files of the running store were removed")

// DirLayout describes the files in the data directory of a store.
func DirLayout() dirlayout.Layout { return datadir.Layout() }

// lockDirectory creates and locks the data directory, unless the store already holds the directory at that path.
func (s *Stored) lockDirectory() error {
	if s.config.Engine == EngineMemory {
		return nil
	}
	if now, err := os.Stat(s.config.DataDir); err == nil && os.SameFile(now, s.locked) {
		return nil
	}
	if err := s.checkDirectory(); err != nil {
		return err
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

// checkDirectory returns an error if a different directory with a store has taken the place of the locked one.
func (s *Stored) checkDirectory() error {
	if s.locked == nil {
		return nil
	}
	return DirLayout().CheckUnreplaced(s.config.DataDir, s.locked)
}

// watchDirectory returns an error when the store's files are gone or replaced. An idle store would not notice that,
// because its files stay open. It also lists the kept stores, so that GetStatus does not wait for the disk.
func (s *Stored) watchDirectory(ctx context.Context) error {
	for !s.dir.Removed() {
		if err := s.checkDirectory(); err != nil {
			return err
		}
		s.kept.Store(new(s.dir.Kept()))
		select {
		case <-clock.Next(directoryCheckInterval):
		case <-ctx.Done():
			return nil
		}
	}
	return errRemoved
}

// markRunning records that an instance may apply entries beyond its last checkpoint (see offline.Killed). The caller
// calls markStopped after a clean stop. The record of an earlier kill stays until the store has caught up with the log.
func (s *Stored) markRunning(in *instance) (markStopped func()) {
	set := func(running bool) {
		if err := s.dir.SetRunning(running); err != nil {
			s.log.Warn("recording whether the store runs failed; give quartet store snapshot the Raft log", "err", err)
		}
	}
	killed := s.dir.Running()
	set(true)
	return func() {
		if !killed || in.pipeline.CaughtUp() && !in.state.View().Unconfirmed {
			set(false)
		}
	}
}

// loadRepairs reads the repairs of earlier processes, and the stores that they kept.
func (s *Stored) loadRepairs() {
	repairs, err := s.dir.Repairs()
	if err != nil {
		s.log.Warn("reading the list of repairs failed; earlier repairs do not count toward the daily limit", "err", err)
	}
	s.repairs.Store(&repairs)
	s.kept.Store(new(s.dir.Kept()))
}

// recordRepair logs a finished repair, and counts it toward the daily limit.
func (s *Stored) recordRepair(cause string) {
	s.removed = false
	now := time.Now()
	repairs := append(s.repairs.Load().Recent(now), datadir.Repair{Time: now, Cause: cause})
	if err := s.dir.SaveRepairs(repairs); err != nil {
		s.log.Warn("saving the list of repairs failed; a restart forgets this repair", "err", err)
	}
	s.repairs.Store(&repairs)
	s.log.Warn("the store has repaired itself; unless the cause is a rollback, check the disk and the memory of the machine", "cause", cause, "repairs_in_24h", len(repairs))
}

// recordRemoval records the repair after a removal of files, once the Raft log continues from the instance.
// It returns when ctx ends.
func (s *Stored) recordRemoval(ctx context.Context, in *instance) error {
	select {
	case <-in.pipeline.Accepted():
		if s.removed {
			s.recordRepair(errRemoved.Error())
		}
	case <-ctx.Done():
	}
	<-ctx.Done()
	return nil
}
