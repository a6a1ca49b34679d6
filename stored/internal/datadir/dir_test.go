package datadir

import (
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// failingStat is a file system on which Stat fails for the entries of one directory.
type failingStat struct {
	filesys.FS
	dir string
	err error
}

func (f failingStat) Stat(name string) (vfs.FileInfo, error) {
	if filepath.Dir(name) == f.dir {
		return nil, &fs.PathError{Op: "stat", Path: name, Err: f.err}
	}
	return f.FS.Stat(name)
}

func TestUnreadableStoreIsNeitherRemovedNorOfFormat1(t *testing.T) {
	d := &Dir{DataDir: t.TempDir(), Engine: EngineBadger}
	if err := d.createRows(d.StorePath()); err != nil {
		t.Fatal(err)
	}
	for errno, want := range map[syscall.Errno]bool{syscall.EACCES: false, syscall.EIO: false, syscall.ENOENT: true, syscall.ESTALE: true} {
		d.FS = failingStat{FS: filesys.OS(), dir: d.StorePath(), err: errno}
		if d.Removed() != want || d.IsFormat1() != want {
			t.Errorf("%v: removed %t, format 1 %t; want %t", errno, d.Removed(), d.IsFormat1(), want)
		}
	}
}
