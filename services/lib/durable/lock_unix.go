//go:build unix

package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// CanLock reports whether Lock excludes other processes on this system.
const CanLock = true

// ErrLocked is wrapped by the error for a lock that is already held.
var ErrLocked = errors.New("in use by another process")

// Lock opens an existing directory or file and locks it with TryLock. It creates no lock file.
func Lock(path string) (*os.File, error) { return openLocked(path, os.O_RDONLY, 0) }

// LockFile opens or creates a lock file and locks it with TryLock.
func LockFile(path string, mode fs.FileMode) (*os.File, error) {
	return openLocked(path, os.O_RDWR|os.O_CREATE, mode)
}

func openLocked(path string, flag int, mode fs.FileMode) (*os.File, error) {
	f, err := os.OpenFile(path, flag, mode)
	if err != nil {
		return nil, err
	}
	if err := TryLock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// TryLock takes an exclusive lock without waiting. The lock lasts until f is closed or the process exits.
// It must remain an flock(2) lock, because that is what earlier releases take.
func TryLock(f *os.File) error {
	switch err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return fmt.Errorf("%s is %w", f.Name(), ErrLocked)
	case err != nil:
		return &fs.PathError{Op: "lock", Path: f.Name(), Err: err}
	}
	return nil
}

// Release unlocks and closes a locked file. After a plain Close, a child that this process is just starting would keep the
// lock until it has executed its program.
func Release(f *os.File) error {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // Close reports a file that is already closed
	return f.Close()
}
