package machines

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// DiskFault is what a disk does wrong. The zero DiskFault is nothing.
type DiskFault struct {
	// Slow is how much longer each write and each sync takes.
	Slow time.Duration
	// SyncFails lets every sync fail.
	SyncFails bool
	// OnFailedSync, if not nil, is told the file's path on the disk.
	OnFailedSync func(path string)
	// Left, if not 0, is how many bytes the disk says that it has left. It takes
	// more, as one does of which others use the rest.
	Left uint64
	// Full refuses whatever needs more room.
	Full bool
}

// Disk is a file system of its own at a directory.
type Disk struct {
	server   *fuse.Server
	fault    atomic.Pointer[DiskFault]
	dir      string
	backing  string
	unsynced *unsynced
	bad      atomic.Pointer[badSector]
}

// Mount puts a disk at dir; what is written to it is kept in the directory backing.
// Both are made if missing.
func Mount(dir, backing string) (*Disk, error) {
	for _, d := range []string{dir, backing} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return nil, err
		}
	}
	root, err := fs.NewLoopbackRoot(backing)
	if err != nil {
		return nil, err
	}
	d := &Disk{dir: dir, backing: backing, unsynced: &unsynced{}}
	d.fault.Store(&DiskFault{})
	second := time.Second // nobody else changes it
	d.server, err = fs.Mount(dir, d.wrap(root), &fs.Options{
		AttrTimeout: &second, EntryTimeout: &second,
		MountOptions: fuse.MountOptions{DirectMountStrict: true, FsName: backing, Name: "disk"},
	})
	if err != nil {
		return nil, fmt.Errorf("mount a disk at %s: %w", dir, err)
	}
	return d, nil
}

// Set lets the disk do something wrong from now on, instead of what it did.
func (d *Disk) Set(f DiskFault) { d.fault.Store(&f) }

// Unmount takes the disk away. Nobody may use it any more.
func (d *Disk) Unmount() error { return d.server.Unmount() }

// grow is asked before anything that needs room.
func (d *Disk) grow() syscall.Errno {
	f := d.fault.Load()
	time.Sleep(f.Slow)
	if f.Full {
		return syscall.ENOSPC
	}
	return fs.OK
}

func (d *Disk) wrap(n fs.InodeEmbedder) fs.InodeEmbedder {
	return &node{LoopbackNode: n.(*fs.LoopbackNode), disk: d}
}

// node is a file or a directory of a disk.
type node struct {
	*fs.LoopbackNode
	disk *Disk
}

func (n *node) WrapChild(_ context.Context, child fs.InodeEmbedder) fs.InodeEmbedder {
	return n.disk.wrap(child)
}

func (n *node) Statfs(ctx context.Context, out *fuse.StatfsOut) syscall.Errno {
	errno := n.LoopbackNode.Statfs(ctx, out)
	if f := n.disk.fault.Load(); f.Left > 0 || f.Full {
		out.Bavail = f.Left / uint64(out.Bsize)
		out.Bfree = out.Bavail
	}
	return errno
}

func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	f, fuseFlags, errno := n.LoopbackNode.Open(ctx, flags)
	return n.disk.open(f, n.Path(nil)), fuseFlags, errno
}

func (n *node) Create(ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	if errno := n.disk.grow(); errno != fs.OK {
		return nil, nil, 0, errno
	}
	inode, f, fuseFlags, errno := n.LoopbackNode.Create(ctx, name, flags, mode, out)
	if bad := n.disk.bad.Load(); errno == fs.OK && bad != nil && bad.inode == out.Ino {
		n.disk.bad.Store(nil) // the new file reuses the inode of the removed one
	}
	if errno == fs.OK {
		n.disk.unsynced.forget(out.Ino)
	}
	return inode, n.disk.open(f, filepath.Join(n.Path(nil), name)), fuseFlags, errno
}

func (d *Disk) open(f fs.FileHandle, path string) fs.FileHandle {
	if f, ok := f.(*fs.LoopbackFile); ok {
		return &file{LoopbackFile: f, disk: d, path: path}
	}
	return f
}

// file is an open one.
type file struct {
	*fs.LoopbackFile
	disk *Disk
	path string
}

// PassthroughFd keeps the kernel from going round us.
func (f *file) PassthroughFd() (int, bool) { return 0, false }

func (f *file) Write(ctx context.Context, data []byte, off int64) (uint32, syscall.Errno) {
	if errno := f.disk.grow(); errno != fs.OK {
		return 0, errno
	}
	f.overwrite(ctx, off, int64(len(data)))
	if err := f.rememberSynced(off, int64(len(data))); err != nil {
		return 0, fs.ToErrno(err)
	}
	return f.LoopbackFile.Write(ctx, data, off)
}

func (f *file) Allocate(ctx context.Context, off, size uint64, mode uint32) syscall.Errno {
	if errno := f.disk.grow(); errno != fs.OK {
		return errno
	}
	return f.LoopbackFile.Allocate(ctx, off, size, mode)
}

func (f *file) Fsync(ctx context.Context, flags uint32) syscall.Errno {
	fault := f.disk.fault.Load()
	time.Sleep(fault.Slow)
	if fault.SyncFails {
		if fault.OnFailedSync != nil {
			fault.OnFailedSync(f.path)
		}
		return syscall.EIO
	}
	if err := f.markSynced(); err != nil {
		return fs.ToErrno(err)
	}
	return f.LoopbackFile.Fsync(ctx, flags)
}
