package badger

import (
	"fmt"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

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
)

// checkSpace returns an error unless the disk has room for bytes and for Badger to flush a memtable.
func (e *Engine) checkSpace(bytes int64) error {
	free, err := diskspace.Free(vfs.Default, e.dir)
	if err != nil {
		return fmt.Errorf("read the free space of %s: %w", e.dir, err)
	}
	if need := bytes + e.flushBytes; free < need {
		return fmt.Errorf("%w: %s has %d MiB free and the engine needs %d MiB", syscall.ENOSPC, e.dir, free>>20, need>>20)
	}
	return nil
}

// holdMerge blocks the calling merge until the disk has room for a table. A merge cannot be canceled.
// If the engine fails, the merge stays blocked until the process ends, and its inputs remain on disk.
func (e *Engine) holdMerge(rows uint64) {
	var allBytes, allRows int64
	if e.opened.Load() {
		for _, t := range e.db.Tables() {
			allBytes, allRows = allBytes+int64(t.OnDiskSize), allRows+int64(t.KeyCount)
		}
	}
	if rows > 0 && e.waitForSpace(int64(rows)*(allBytes/max(allRows, 1))) != nil {
		select {}
	}
}

// waitForSpace blocks until checkSpace passes. The engine fails if that takes too long, or during Close.
func (e *Engine) waitForSpace(bytes int64) error {
	err := e.checkSpace(bytes)
	if err == nil {
		return nil
	}
	e.log.Warn("the storage engine cannot write and has paused; the store stops if the pause reaches the limit", "limit", e.diskWaitMax, "err", err)
	for deadline := time.Now().Add(e.diskWaitMax); err != nil; err = e.checkSpace(bytes) {
		if e.closed.Load() || time.Now().After(deadline) {
			return e.abandon(fmt.Errorf("badger: %w", err))
		}
		time.Sleep(diskPollInterval)
	}
	e.log.Info("the storage engine can write again")
	return nil
}
