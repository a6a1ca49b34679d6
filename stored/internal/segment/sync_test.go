package segment

import (
	"errors"
	"math"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// syncedRecords is the number of records that growAndSync leaves.
const syncedRecords = 5

// growAndSync extends and seals the tail of a log with one record, adds two segments, and syncs all three at once.
func growAndSync(l *Log) error {
	for seq := uint64(1); seq < syncedRecords; seq++ {
		err := l.Append(new(recordAt(seq)))
		if err == nil && seq%2 == 1 {
			err = l.Seal()
		}
		if err != nil {
			return err
		}
	}
	m, err := l.Mark(engine.Position{Stamp: 2})
	if err != nil {
		return err
	}
	return l.Sync(m)
}

func rewriteUnchanged(l *Log) error {
	_, err := l.Rewrite(l.Rewritable(), math.MaxInt64, func(*Record) (bool, error) { return true, nil })
	return err
}

func afterPowerCut(t *testing.T, disk *vfs.MemFS) *Log {
	t.Helper()
	return open(t, disk.CrashClone(vfs.CrashCloneCfg{}))
}

// Only one operation fails in each run, so that a later error cannot hide an ignored one.
func TestEachFailedOperationIsReturnedAndLosesNoSyncedRecord(t *testing.T) {
	for number := int64(1); ; number++ {
		disk := vfs.NewCrashableMem()
		var left atomic.Int64
		l := create(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && left.Add(-1) == 0 {
				return syscall.EIO
			}
			return nil
		})))
		appendRecords(t, l, 0, 1)
		syncAt(t, l, 1)
		left.Store(number)
		err := growAndSync(l)
		if err == nil {
			wantRecords(t, afterPowerCut(t, disk), syncedRecords, all)
			err = rewriteUnchanged(l)
		}
		wantRecords(t, afterPowerCut(t, disk), l.Synced().Next, all)
		// A restart without a power cut may find a later manifest, which must then be durable.
		restarted := open(t, disk)
		wantRecords(t, afterPowerCut(t, disk), restarted.Synced().Next, all)
		if left.Load() > 0 {
			must(t, err)
			return
		}
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("operation %d failed, but the error is %v", number, err)
		}
	}
}

// A power cut may keep the rename of the manifest and lose every other unsynced change.
func TestSegmentsAreDurableBeforeTheManifestListsThem(t *testing.T) {
	disk := vfs.NewCrashableMem()
	var beforeRename *vfs.MemFS
	l := create(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename {
			beforeRename = disk.CrashClone(vfs.CrashCloneCfg{})
		}
		return nil
	})))
	appendRecords(t, l, 0, 1)
	for _, change := range []func(*Log) error{growAndSync, rewriteUnchanged} {
		must(t, change(l))
		m, err := readManifest(disk, testDir)
		must(t, err)
		must(t, writeManifest(beforeRename, testDir, m))
		wantRecords(t, open(t, beforeRename), syncedRecords, all)
	}
}

func TestSyncAndRewriteLeaveOutRecordsAfterTheMark(t *testing.T) {
	disk := vfs.NewCrashableMem()
	l := create(t, disk)
	appendRecords(t, l, 0, 1)
	syncAt(t, l, 1)
	must(t, growAndSync(l))
	appendRecords(t, l, syncedRecords, syncedRecords+1)
	must(t, l.Seal())
	must(t, l.Sync(l.Synced()))
	wantRecords(t, afterPowerCut(t, disk), syncedRecords, all)
	must(t, rewriteUnchanged(l))
	wantRecords(t, afterPowerCut(t, disk), syncedRecords, all)
	if len(l.earlier) > 0 {
		t.Error("a repair could return to a mark from before the rewrite")
	}
}

func TestIntactCopyIsDurable(t *testing.T) {
	const target = "/copy"
	disk := vfs.NewCrashableMem()
	must(t, Create(disk, target))
	l := create(t, disk)
	appendRecords(t, l, 0, 1)
	syncAt(t, l, 1)
	must(t, growAndSync(l))
	must(t, l.CopyIntact(target))
	copied, err := Open(disk.CrashClone(vfs.CrashCloneCfg{}), target, testSegmentBytes)
	must(t, err)
	defer copied.Close()
	wantRecords(t, copied, syncedRecords, all)
	if len(copied.earlier) != 1 {
		t.Errorf("the copy has the earlier marks %v, want that of the first sync", copied.earlier)
	}
}

func TestMarkAtTheEndOfASegment(t *testing.T) {
	disk := vfs.NewCrashableMem()
	l := create(t, disk)
	appendRecords(t, l, 0, 1)
	syncAt(t, l, 1)
	if len(l.Rewritable()) > 0 {
		t.Error("the unsealed segment is rewritable")
	}
	must(t, errors.Join(l.Seal(), l.Seal()))
	m, err := l.Mark(engine.Position{Stamp: 2})
	must(t, err)
	appendRecords(t, l, 1, 2)
	must(t, l.Sync(m))
	wantRecords(t, afterPowerCut(t, disk), 1, all)
	must(t, l.Close())
	err = l.Sync(m)
	if !errors.Is(err, engine.ErrClosed) {
		t.Errorf("Sync after Close returned %v", err)
	}
}
