package clock

import (
	"syscall"
	"time"
)

// nap sleeps in the kernel: Go's timers are a millisecond late when nothing else runs.
func nap(d time.Duration) {
	t := syscall.NsecToTimespec(int64(d))
	_ = syscall.Nanosleep(&t, nil) // a signal ends it early
}
