//go:build unix

package keyspace

import (
	"runtime"
	"syscall"
)

// newValueCache maps anonymous memory, which takes no space before it is written. If the system refuses, the
// cache holds nothing.
func newValueCache(bytes int64) *valueCache {
	ring, err := syscall.Mmap(-1, 0, int(bytes), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON)
	if err != nil {
		return &valueCache{}
	}
	c := &valueCache{ring: ring}
	runtime.AddCleanup(c, func(ring []byte) { _ = syscall.Munmap(ring) }, ring) // it fails only for an unknown mapping
	return c
}
