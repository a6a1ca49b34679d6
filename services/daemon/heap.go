package daemon

import (
	"os"
	"runtime"
)

// ballastBytes is about how much garbage a process with a small heap makes between two
// collections. Go collects whenever the heap has doubled, which for a daemon that holds a
// few megabytes is dozens of times a second under load, and each time it scans the stack of
// every call under way.
const ballastBytes = 32 << 20

// withBallast calls run with a heap that looks larger by ballastBytes. The ballast is never
// touched, so it takes addresses only; the garbage that it allows does take memory. An
// operator who sets GOGC or GOMEMLIMIT gets just that.
func withBallast(run func() error) error {
	if heapIsOurs() {
		defer runtime.KeepAlive(make([]byte, ballastBytes))
	}
	return run()
}

func heapIsOurs() bool { return os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" }
