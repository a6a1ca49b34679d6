package filesys

import (
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/durable"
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

func (osFS) Flock(name string) (io.Closer, error) {
	f, err := durable.LockFile(name, fileMode)
	if err != nil {
		return nil, err
	}
	return f, nil
}

type file struct{ *os.File }

func (f file) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}
