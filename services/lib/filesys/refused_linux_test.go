//go:build amd64 || arm64

package filesys_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
)

// useFiles makes every call of the Raft log and the segments that etcd does not need.
func useFiles(t *testing.T, dir string) error {
	const size = 1 << 16
	fs := filesys.OS()
	log, err := fs.OpenFile(filepath.Join(dir, "log"), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	defer log.Close()
	segment, err := fs.Create(filepath.Join(dir, "segment"), "")
	if err != nil {
		return err
	}
	defer segment.Close()
	_, errWrite := segment.Write(make([]byte, size))
	_, errSync := segment.SyncTo(size)
	err = errors.Join(errWrite, errSync, log.Allocate(size), log.Evict())
	if err != nil {
		return err
	}
	for _, name := range []string{"log", "segment"} {
		info, err := fs.Stat(filepath.Join(dir, name))
		if err != nil || info.Size() != size || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %+v, %v", name, info, err)
		}
	}
	return nil
}

func TestOptionalCallsMayBeRefused(t *testing.T) {
	calls := map[string]uint32{
		"fchmod": unix.SYS_FCHMOD, "fallocate": unix.SYS_FALLOCATE, "fadvise": unix.SYS_FADVISE64,
		"sync_file_range": unix.SYS_SYNC_FILE_RANGE, "fstatfs": unix.SYS_FSTATFS,
	}
	for name, call := range calls {
		for _, errno := range []unix.Errno{unix.EINVAL, unix.EOPNOTSUPP, unix.ENOSYS, unix.EPERM, unix.EACCES} {
			t.Run(name+"/"+unix.ErrnoName(errno), func(t *testing.T) {
				filesystest.Refuse(t, call, errno)
				err := useFiles(t, t.TempDir())
				if err != nil {
					t.Error(err)
				}
			})
		}
	}
}

func TestAllocateEndsIfAlwaysInterrupted(t *testing.T) {
	filesystest.Refuse(t, unix.SYS_FALLOCATE, unix.EINTR)
	err := useFiles(t, t.TempDir())
	if err != nil {
		t.Error(err)
	}
}

func TestFailingDiskIsNoRefusal(t *testing.T) {
	for _, errno := range []unix.Errno{unix.EIO, unix.ENOSPC, unix.EDQUOT} {
		for name, calls := range map[string][]uint32{"allocate": {unix.SYS_FALLOCATE}, "sync": {unix.SYS_SYNC_FILE_RANGE, unix.SYS_FDATASYNC}} {
			t.Run(name+"/"+unix.ErrnoName(errno), func(t *testing.T) {
				for _, call := range calls {
					filesystest.Refuse(t, call, errno)
				}
				err := useFiles(t, t.TempDir())
				if !errors.Is(err, errno) {
					t.Errorf("got %v", err)
				}
			})
		}
	}
}
