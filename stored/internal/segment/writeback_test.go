package segment

import (
	"errors"
	"math"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// slowDisk takes a second for each write-back of a segment. It records how many bytes reach it at once.
type slowDisk struct {
	vfs.FS
	mu           sync.Mutex
	largestBurst int64
	dirtyBytes   int64
	failOnce     error
}

type slowFile struct {
	vfs.File
	disk            *slowDisk
	written, passed int64
}

func (d *slowDisk) OpenReadWrite(name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, category, options...)
	return &slowFile{File: f, disk: d}, err
}

func (f *slowFile) WriteAt(b []byte, offset int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.written += int64(len(b))
	f.disk.dirtyBytes += int64(len(b))
	return f.File.WriteAt(b, offset)
}

func (f *slowFile) SyncTo(n int64) (bool, error) {
	time.Sleep(time.Second)
	d := f.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	burst := max(0, min(n, f.written)-f.passed)
	f.passed += burst
	d.dirtyBytes -= burst
	d.largestBurst = max(d.largestBurst, burst)
	err := d.failOnce
	d.failOnce = nil
	return false, err
}

func (f *slowFile) SyncData() error {
	_, err := f.SyncTo(math.MaxInt64)
	return err
}

// appendNoise appends eight times writebackBytes, and pauses after each value.
func appendNoise(t *testing.T, l *Log, pause time.Duration) {
	value := noise(1, int(writebackBytes/8))
	for range 64 {
		must(t, l.Append(&Record{Value: value}))
		time.Sleep(pause)
	}
}

func TestDiskReceivesSmallBursts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &slowDisk{FS: vfs.NewMem()}
		l := createWithDefaultSize(t, disk)
		appendNoise(t, l, time.Second)
		synctest.Wait()
		disk.mu.Lock()
		if disk.dirtyBytes > 2*writebackBytes {
			t.Errorf("%d bytes wait for the next Sync", disk.dirtyBytes)
		}
		disk.mu.Unlock()

		began := time.Now()
		appendNoise(t, l, 0)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("Append has waited %v for the disk", waited)
		}
		must(t, l.Seal())
		syncAt(t, l, 1)
		_, err := l.Rewrite(l.Rewritable(), math.MaxInt64, func(*Record) (bool, error) { return true, nil })
		must(t, err)
		if disk.largestBurst > writebackBytes || disk.dirtyBytes > 0 {
			t.Errorf("the largest burst has %d bytes, and %d bytes are not synced", disk.largestBurst, disk.dirtyBytes)
		}
	})
}

func TestSyncReturnsTheErrorOfAnEarlierWriteBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := createWithDefaultSize(t, &slowDisk{FS: vfs.NewMem(), failOnce: syscall.EIO})
		appendNoise(t, l, time.Second)
		m, err := l.Mark(engine.Position{Stamp: 1})
		must(t, err)
		if err := l.Sync(m); !errors.Is(err, syscall.EIO) {
			t.Errorf("Sync returned %v", err)
		}
	})
}
