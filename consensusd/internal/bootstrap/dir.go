package bootstrap

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Dir is the data directory of consensusd. Its methods read and write the small files beside the log.
type Dir struct {
	FS   filesys.FS
	Path string
}

// DirOf returns the directory of a log.
func DirOf(o raftlog.Options) Dir { return Dir{filesys.OrOS(o.FS), o.Dir} }

// DirAt returns a directory of the operating system.
func DirAt(path string) Dir { return Dir{filesys.OS(), path} }

// read returns the content of a file. A missing file is no error.
func (d Dir) read(name string) (content []byte, exists bool, err error) {
	content, err = filesys.ReadFile(d.FS, filepath.Join(d.Path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	return content, true, err
}

// replace replaces the content of a file with one line, atomically and durably.
func (d Dir) replace(name, line string) error {
	return filesys.ReplaceFile(d.FS, filepath.Join(d.Path, name), []byte(line+"\n"))
}
