package machines

import (
	"context"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

const sectorBytes = 4096

// badSector is an unreadable part of a file.
type badSector struct {
	inode  uint64
	offset int64
}

// BreakSector makes reads of one sector of a file fail with EIO, until the sector is written or the file is
// replaced. The path is relative to the disk. A disk has at most one bad sector, so an earlier one works again.
func (d *Disk) BreakSector(path string, offset int64) error {
	info, err := os.Stat(filepath.Join(d.backing, path))
	if err == nil {
		d.bad.Store(&badSector{inode: info.Sys().(*syscall.Stat_t).Ino, offset: offset - offset%sectorBytes})
	}
	return err
}

// MendSector makes the bad sector readable again, if there is one.
func (d *Disk) MendSector() { d.bad.Store(nil) }

// touchesBadSector reports whether a range of the file overlaps the bad sector.
func (f *file) touchesBadSector(ctx context.Context, offset, length int64) bool {
	var attr fuse.AttrOut
	bad := f.disk.bad.Load()
	return bad != nil && offset < bad.offset+sectorBytes && bad.offset < offset+length && f.Getattr(ctx, &attr) == 0 && attr.Ino == bad.inode
}

// overwrite repairs the bad sector if a range of the file overlaps it.
func (f *file) overwrite(ctx context.Context, offset, length int64) {
	if f.touchesBadSector(ctx, offset, length) {
		f.disk.bad.Store(nil)
	}
}

func (f *file) Read(ctx context.Context, buf []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	if f.touchesBadSector(ctx, offset, int64(len(buf))) {
		return nil, syscall.EIO
	}
	return f.LoopbackFile.Read(ctx, buf, offset)
}
