//go:build unix

package socket

import (
	"errors"
	"math"
	"os"
	"syscall"
)

// descriptorLimit returns the soft limit of open descriptors, which Go raises to the hard limit at startup.
func descriptorLimit() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}

// openDescriptors returns the number of open descriptors, or 0 if the system does not list them.
func openDescriptors() int {
	// Since Linux 6.2 the size of this directory is the number of its entries.
	if info, err := os.Stat("/proc/self/fd"); err == nil && info.Size() > 0 {
		return int(info.Size())
	}
	dir, err := os.Open("/dev/fd")
	if errors.Is(err, syscall.EMFILE) {
		return descriptorLimit()
	}
	if err != nil {
		return 0
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0) // a partial list is the best estimate
	return len(names)
}
