//go:build !linux

package filesys

func (f file) SyncData() error { return f.Sync() }

func (f file) Allocate(size int64) error { return f.Truncate(size) }

func (file) Evict() error { return nil }
