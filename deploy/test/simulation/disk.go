package simulation

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// access is a kind of operation that a disk fault can strike.
type access string

const (
	// grows is the creation of a file or a write beyond its end.
	grows      access = "grow"
	overwrites access = "overwrite"
	reads      access = "read"
	syncs      access = "sync"
	writesBack access = "write-back"
	renames    access = "rename" // or a removal
)

// disk is the filesys.FS of one process. It records its changes in a volume.
type disk struct {
	filesys.FS
	volume *volume
	// admit is called before each access. It may block, kill the process or return an error.
	admit func(a access, path string) error
	// isFull reports whether the disk has no free space.
	isFull func() bool
	// refusesStatfs makes GetDiskUsage fail.
	refusesStatfs bool
	// logDisk, unless it is empty, is the relative path of a directory with a disk of logDiskBytes.
	logDisk      string
	logDiskBytes int64
	// writeBack, if not nil, is called for each write-back of a part of a file. Its error fails the write-back.
	writeBack func(path string) error
	// open holds the files that follow a rename. The volume's mutex guards it.
	open map[*file]struct{}
}

// change runs do with the volume locked, unless a fault prevents it.
func (d *disk) change(a access, path string, do func() error) error {
	if err := d.admit(a, path); err != nil {
		return &fs.PathError{Op: string(a), Path: path, Err: err}
	}
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	return do()
}

// Open returns a file whose reads can fail, unless it belongs to Pebble.
func (d *disk) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	if isIndex(name) {
		return d.FS.Open(name, options...)
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	return &file{File: f, disk: d, path: d.volume.relative(name)}, nil
}

func (d *disk) OpenFile(name string, flag int) (filesys.File, error) { return d.openFile(name, flag) }

func (d *disk) openFile(name string, flag int) (f *file, err error) {
	open := func() error {
		_, before := os.Lstat(name)
		inner, err := os.OpenFile(name, os.O_RDWR|flag&(os.O_CREATE|os.O_EXCL), 0o600)
		if err != nil {
			return err
		}
		f = &file{File: inner, disk: d, path: d.volume.relative(name)}
		d.open[f] = struct{}{}
		if before != nil {
			d.volume.journal = append(d.volume.journal, change{to: f.path})
		}
		if flag&os.O_TRUNC != 0 {
			return f.truncateLocked(0)
		}
		return nil
	}
	if _, err := os.Lstat(name); err != nil && flag&os.O_CREATE != 0 {
		err = d.change(grows, name, open)
		return f, err
	}
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	err = open()
	return f, err
}

func (d *disk) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.openFile(name, os.O_CREATE)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.RemoveAll(name); err != nil {
		return nil, err
	}
	return d.OpenReadWrite(name, category)
}

func (d *disk) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.Rename(from, to); err != nil {
		return nil, err
	}
	return d.OpenReadWrite(to, category)
}

func (d *disk) OpenDir(name string) (vfs.File, error) {
	dir, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return directory{dir, d, name}, nil
}

func (d *disk) MkdirAll(dir string, mode fs.FileMode) error {
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := d.MkdirAll(filepath.Dir(dir), mode); err != nil {
		return err
	}
	return d.change(grows, dir, func() error {
		d.volume.journal = append(d.volume.journal, change{to: d.volume.relative(dir)})
		return os.MkdirAll(dir, mode)
	})
}

func (d *disk) Rename(from, to string) error { return d.move(from, d.volume.relative(to)) }

func (d *disk) Remove(name string) error { return d.move(name, "") }

func (d *disk) RemoveAll(name string) error {
	if _, err := os.Lstat(name); err != nil {
		return ignoreMissing(err)
	}
	// A kill can strike between the entries of a directory.
	entries, _ := os.ReadDir(name) // a file has none
	if isLink(name) {
		entries = nil
	}
	for _, e := range entries {
		if err := d.RemoveAll(filepath.Join(name, e.Name())); err != nil {
			return err
		}
	}
	return ignoreMissing(d.Remove(name))
}

// move renames a file or a directory to a relative path, or to the trash if that is empty.
func (d *disk) move(name, to string) error {
	return d.change(renames, name, func() error {
		v := d.volume
		if err := v.moveLocked(v.relative(name), to); err != nil {
			return err
		}
		c := v.journal[len(v.journal)-1]
		for f := range d.open {
			if f.path == c.to {
				f.path = c.replaced
			} else if rest, ok := cutPath(f.path, c.from); ok {
				f.path = c.to + rest
			}
		}
		return nil
	})
}

// space returns the size and the free space of the disk that holds a path. Only the log's disk can run out of space.
func (d *disk) space(path string) (size, free int64) {
	const ample = 1 << 40
	_, onLogDisk := cutPath(d.volume.relative(path+"/"), d.logDisk)
	if d.logDisk == "" || !onLogDisk {
		return ample, ample
	}
	return d.logDiskBytes, max(0, d.logDiskBytes-sizeOf(d.volume.path(d.logDisk)))
}

func (d *disk) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if d.refusesStatfs {
		return vfs.DiskUsage{}, errors.ErrUnsupported
	}
	size, free := d.space(path)
	_, err := os.Lstat(path)
	if err != nil || d.isFull() {
		free = 0
	}
	return vfs.DiskUsage{TotalBytes: uint64(size), UsedBytes: uint64(size - free), AvailBytes: uint64(free)}, err
}

type directory struct {
	vfs.File
	disk *disk
	path string
}

func (d directory) Sync() error {
	return d.disk.change(syncs, d.path+"/", func() error {
		d.disk.volume.commitLocked()
		return nil
	})
}

func (d directory) SyncData() error { return d.Sync() }
