//go:build unix

package dirlock

import (
	"fmt"
	"os"
	"syscall"
)

// Works says that Lock keeps others out on this system.
const Works = true

// Lock holds a directory until the file is closed or the process ends.
func Lock(dir string) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s is in use by another process: %w", dir, err)
	}
	return f, nil
}
