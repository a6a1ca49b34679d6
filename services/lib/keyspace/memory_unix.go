//go:build unix && !race

package keyspace

import (
	"runtime"
	"syscall"
)

// allocate returns zeroed memory that is valid while owner is reachable. The memory is outside the Go heap, where
// the garbage collector would let as much garbage accumulate, and a page takes no space before it is written.
// It must hold no pointers. allocate returns nil if the system refuses.
func allocate[T any](owner *T, bytes int) []byte {
	memory, err := syscall.Mmap(-1, 0, bytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON)
	if err != nil {
		return nil
	}
	runtime.AddCleanup(owner, func(memory []byte) { _ = syscall.Munmap(memory) }, memory) // it fails only for an unknown mapping
	return memory
}
