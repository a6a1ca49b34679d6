package simulation

import (
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// file is an open file of a disk. It implements vfs.File and filesys.File.
type file struct {
	*os.File
	disk   *disk
	path   string // relative to the volume, whose mutex guards it
	offset int64  // of the next Read or Write
}

func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	if f.offset += int64(n); n > 0 {
		return n, nil
	}
	return 0, err
}

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.disk.admit(reads, f.Name()); err != nil {
		return 0, &os.PathError{Op: string(reads), Path: f.Name(), Err: err}
	}
	return f.File.ReadAt(p, offset)
}

func (f *file) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.offset)
	f.offset += int64(n)
	return n, err
}

func (f *file) WriteAt(p []byte, offset int64) (n int, err error) {
	err = f.disk.change(f.accessUpTo(offset+int64(len(p))), f.Name(), func() (err error) {
		err = f.checkSpace(offset + int64(len(p)))
		if err != nil {
			return err
		}
		f.rememberLocked(offset, offset+int64(len(p)))
		n, err = f.File.WriteAt(p, offset)
		return err
	})
	return n, err
}

func (f *file) Truncate(size int64) error {
	return f.disk.change(f.accessUpTo(size), f.Name(), func() error { return f.truncateLocked(size) })
}

func (f *file) truncateLocked(size int64) error {
	before, err := f.Size()
	if err == nil {
		err = f.checkSpace(size)
	}
	if err != nil {
		return err
	}
	f.rememberLocked(size, before)
	return f.File.Truncate(size)
}

// checkSpace returns an error if the file cannot grow to a size. No fault explains this error, because the daemon has
// filled the disk itself.
func (f *file) checkSpace(size int64) error {
	before, _ := f.Size() // the operation itself reports a closed file
	if size <= before {
		return nil
	}
	_, free := f.disk.space(f.Name())
	if size-before > free {
		return &os.PathError{Op: string(grows), Path: f.Name(), Err: syscall.ENOSPC}
	}
	return nil
}

func (f *file) accessUpTo(end int64) access {
	if size, _ := f.Size(); end > size { // the operation itself reports a closed file
		return grows
	}
	return overwrites
}

// rememberLocked records the synced content of a range that is about to change.
func (f *file) rememberLocked(from, to int64) {
	u := f.disk.volume.unsynced[f.path]
	if u == nil {
		size, _ := f.Size()
		u = &unsynced{size: size, sectors: map[int64][]byte{}, failed: map[int64]bool{}}
		f.disk.volume.unsynced[f.path] = u
	}
	if to <= from {
		return
	}
	from -= from % sectorBytes
	old := make([]byte, (to-from+sectorBytes-1)/sectorBytes*sectorBytes)
	if _, err := f.File.ReadAt(old, from); !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrClosed) {
		check(err)
	}
	for i := int64(0); i < int64(len(old)); i += sectorBytes {
		delete(u.failed, from+i)
		if u.sectors[from+i] == nil {
			u.sectors[from+i] = old[i : i+sectorBytes]
		}
	}
}

// Sync behaves as on Linux: after a failure, no later sync writes the affected sectors, unless they change again.
func (f *file) Sync() error {
	err, v := f.disk.admit(syncs, f.Name()), f.disk.volume
	v.mu.Lock()
	defer v.mu.Unlock()
	switch u := v.unsynced[f.path]; {
	case u == nil:
	case err != nil:
		for offset := range u.sectors {
			u.failed[offset] = true
		}
	case len(u.failed) == 0:
		delete(v.unsynced, f.path)
	default:
		maps.DeleteFunc(u.sectors, func(offset int64, _ []byte) bool { return !u.failed[offset] })
		u.size, err = f.Size()
	}
	if err != nil {
		return &os.PathError{Op: string(syncs), Path: f.Name(), Err: err}
	}
	return nil
}

// SyncTo behaves at random as on ext4, where it makes nothing durable, or as on a file system that syncs the whole file.
// As on Linux, a failed write-back reports its error once, and no later sync writes the affected sectors.
func (f *file) SyncTo(length int64) (bool, error) {
	if f.disk.writeBack != nil && !isIndex(f.Name()) {
		err := f.disk.writeBack(f.Name())
		if err != nil {
			f.failSectors(length)
			return false, &os.PathError{Op: string(writesBack), Path: f.Name(), Err: err}
		}
	}
	if rand.IntN(2) == 0 {
		return false, nil
	}
	return true, f.Sync()
}

// failSectors marks the unsynced sectors below an offset as failed.
func (f *file) failSectors(end int64) {
	v := f.disk.volume
	v.mu.Lock()
	defer v.mu.Unlock()
	u := v.unsynced[f.path]
	if u == nil {
		return
	}
	for offset := range u.sectors {
		if offset < end {
			u.failed[offset] = true
		}
	}
}

func (f *file) Close() error {
	f.disk.volume.mu.Lock()
	defer f.disk.volume.mu.Unlock()
	delete(f.disk.open, f)
	return f.File.Close()
}

func (f *file) Size() (int64, error) {
	info, err := f.File.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f *file) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	return fileInfo{info}, err
}

func (f *file) Allocate(size int64) error {
	if f.accessUpTo(size) != grows {
		return nil
	}
	return f.Truncate(size)
}

func (f *file) SyncData() error                { return f.Sync() }
func (f *file) Evict() error                   { return nil }
func (f *file) Preallocate(int64, int64) error { return nil }
func (f *file) Prefetch(int64, int64) error    { return nil }

type fileInfo struct{ os.FileInfo }

func (fileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
