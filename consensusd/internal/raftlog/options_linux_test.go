package raftlog

import (
	"syscall"
	"testing"
)

// The test is not parallel, because the limit applies to the whole process.
func TestSegmentsFitTheFileSizeLimit(t *testing.T) {
	var before syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before)
	if err == nil {
		err = syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: fileBytesMin, Max: before.Max})
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before) }() // raising a soft limit again cannot fail
	l, err := Create(Options{Dir: t.TempDir()}, nil)
	if err == nil {
		err = l.Close()
	}
	if err != nil {
		t.Error(err)
	}
}
