//go:build unix

package durable

import (
	"syscall"
	"testing"
)

// The duplicate stands for the descriptor that a child has between its fork and its exec.
func TestReleaseUnlocksDespiteAnInheritedDescriptor(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		held, err := Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		inherited, err := syscall.Dup(int(held.Fd()))
		if err == nil {
			defer syscall.Close(inherited)
			err = Release(held)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
