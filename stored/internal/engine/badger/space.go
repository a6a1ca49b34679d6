package badger

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/diskspace"
)

// Badger writes its files through memory mappings, where a full disk raises SIGBUS instead of
// returning an error. The engine therefore checks the free space before it lets Badger write.

const (
	// diskWaitMax is how long a write waits for the disk before the engine fails. The store
	// raises its NOSPACE alarm during the wait.
	diskWaitMax = 30 * time.Second
	// diskPollInterval is the time between two checks during that wait.
	diskPollInterval = 100 * time.Millisecond
	// probeName is the file with which checkCreate tests the directory.
	probeName = "PROBE"
)

// checkSpace returns an error unless the disk has room for bytes and for Badger to flush a memtable.
func (e *Engine) checkSpace(bytes int64) error {
	free, err := diskspace.Free(e.dir)
	if err != nil {
		return fmt.Errorf("read the free space of %s: %w", e.dir, err)
	}
	if need := bytes + e.flushBytes; free < need {
		return fmt.Errorf("%w: %s has %d MiB free and the engine needs %d MiB", syscall.ENOSPC, e.dir, free>>20, need>>20)
	}
	return nil
}

// checkCreate returns an error unless a file of the given size can be created and written.
func (e *Engine) checkCreate(bytes int64) error {
	if err := e.checkSpace(bytes); err != nil {
		return err
	}
	e.probing.Lock()
	defer e.probing.Unlock()
	f, err := os.Create(filepath.Join(e.dir, probeName))
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(bytes), f.Close(), os.Remove(f.Name()))
}

// waitForSpace blocks until checkSpace passes. If it does not pass in time, the engine fails.
func (e *Engine) waitForSpace(bytes int64) error {
	return e.waitForDisk(func() error { return e.checkSpace(bytes) })
}

// waitForDisk blocks until check passes. If it does not pass in time, or before Close, the engine
// fails with the last error of check.
func (e *Engine) waitForDisk(check func() error) error {
	err := check()
	if err == nil {
		return nil
	}
	e.log.Warn("the storage engine cannot write and has paused; the store stops if the pause reaches the limit", "limit", e.diskWaitMax, "err", err)
	for deadline := time.Now().Add(e.diskWaitMax); err != nil; err = check() {
		if e.closed.Load() || time.Now().After(deadline) {
			return e.abandon(fmt.Errorf("badger: %w", err))
		}
		time.Sleep(diskPollInterval)
	}
	e.log.Info("the storage engine can write again")
	return nil
}
