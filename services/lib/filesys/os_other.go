//go:build !linux

package filesys

import "math"

func (f file) SyncData() error { return f.Sync() }

func (f file) Allocate(size int64) error { return f.Truncate(size) }

func (file) Evict() error { return nil }

// FileBytesMax reports no limit on the size of a file on this system.
func FileBytesMax() int64 { return math.MaxInt64 }
