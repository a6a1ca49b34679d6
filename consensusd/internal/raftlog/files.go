package raftlog

import (
	"io"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

const lockName = "LOCK"

// Lock creates the log's directory if necessary, and keeps other processes out of it. It does not wait.
func Lock(o Options) (io.Closer, error) {
	fs := filesys.OrOS(o.FS)
	if err := fs.MkdirAll(o.Dir, filesys.DirMode); err != nil {
		return nil, err
	}
	return fs.Flock(filepath.Join(o.Dir, lockName))
}

func (l *Log) openFile(path string) (filesys.File, error) { return l.o.FS.OpenFile(path, os.O_RDWR) }

// createFile returns an empty file, which replaces the content of an existing one.
func (l *Log) createFile(path string) (filesys.File, error) {
	return l.o.FS.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

func (l *Log) syncDir(dir string) error { return durable.SyncDirIn(l.o.FS, dir) }
