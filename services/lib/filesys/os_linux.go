package filesys

import (
	"errors"
	"math"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func (f file) Evict() error {
	err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	if Refused(err) {
		return nil
	}
	return os.NewSyscallError("fadvise", err)
}

func (f file) SyncData() error {
	for {
		err := syscall.Fdatasync(int(f.Fd()))
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

// allocateAttemptsMax limits the calls of fallocate(2) that a signal may interrupt. Some file systems start over each time.
const allocateAttemptsMax = 3

func (f file) Allocate(size int64) error {
	for range allocateAttemptsMax {
		err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
		if Refused(err) {
			break
		}
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fallocate", err)
		}
	}
	return f.Truncate(size) // the file stays sparse
}

// FileBytesMax returns the limit of the process on the size of a file (RLIMIT_FSIZE).
func FileBytesMax() int64 {
	var limit unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_FSIZE, &limit)
	if err != nil {
		return math.MaxInt64
	}
	return int64(min(limit.Cur, math.MaxInt64))
}
