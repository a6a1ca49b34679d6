package filesys

import (
	"errors"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
)

const fileMode = 0o600

// OS returns the operating system's file system.
func OS() FS { return osFS{vfs.Default} }

// OrOS returns fs, or the operating system's file system if fs is nil.
func OrOS(fs FS) FS {
	if fs == nil {
		return OS()
	}
	return fs
}

type osFS struct{ vfs.FS }

func (osFS) OpenFile(name string, flag int) (File, error) {
	f, err := os.OpenFile(name, flag, fileMode)
	if err != nil {
		return nil, err
	}
	return file{f}, nil
}

// Create replaces the file with an empty one that only its owner can read.
func (o osFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	err := createPrivate(name)
	if errors.Is(err, os.ErrExist) {
		err = os.Remove(name)
	}
	if err != nil {
		return nil, err
	}
	return o.OpenReadWrite(name, category)
}

// OpenReadWrite opens a file. If the file is missing, OpenReadWrite creates one that only its owner can read.
func (o osFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	err := createPrivate(name)
	if err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	f, err := o.FS.OpenReadWrite(name, category, opts...)
	if err != nil {
		return nil, err
	}
	return writableFile{f}, nil
}

// createPrivate creates an empty file, and fails if the file exists. vfs would create a file that everybody can read, and
// some mounts refuse chmod(2).
func createPrivate(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}
	return f.Close()
}

// writableFile is a file that vfs.Default has opened for writing.
type writableFile struct{ vfs.File }

// SyncTo syncs the whole file if the system refuses to write back a range.
func (f writableFile) SyncTo(length int64) (whole bool, err error) {
	whole, err = f.File.SyncTo(length)
	if !Refused(err) || !f.refusesRanges() {
		return whole, err
	}
	return true, f.SyncData()
}

// refusesRanges repeats a failed SyncTo. The kernel reports a failed write only once, whereas a refusal recurs.
func (f writableFile) refusesRanges() bool {
	_, err := f.File.SyncTo(1)
	return Refused(err)
}

// Truncate exposes the method of the underlying os.File, which vfs.File lacks.
func (f writableFile) Truncate(size int64) error {
	return f.File.(interface{ Truncate(int64) error }).Truncate(size)
}

func (osFS) Flock(name string) (io.Closer, error) {
	f, err := durable.LockFile(name, fileMode)
	if err != nil {
		return nil, err
	}
	return lock{f}, nil
}

// lock is a file that Flock has locked.
type lock struct{ f *os.File }

func (l lock) Close() error { return durable.Release(l.f) }

type file struct{ *os.File }

func (f file) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}
