package machines

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// cutPageBytes is the unit in which a power cut takes writes back.
const cutPageBytes = 4 << 10

// unsynced has the pages that were written since the last sync of their file.
type unsynced struct {
	mu sync.Mutex
	// pages has their content at that sync, by inode and offset. Bytes beyond the end of the file are zero.
	pages map[uint64]map[int64][]byte
}

// forget removes and returns the pages of a file.
func (u *unsynced) forget(inode uint64) map[int64][]byte {
	u.mu.Lock()
	defer u.mu.Unlock()
	pages := u.pages[inode]
	delete(u.pages, inode)
	return pages
}

// backingFile returns the descriptor and the inode of the file in the backing directory.
func (f *file) backingFile() (fd int, inode uint64, err error) {
	fd, _ = f.LoopbackFile.PassthroughFd()
	var stat syscall.Stat_t
	err = syscall.Fstat(fd, &stat)
	return fd, stat.Ino, err
}

func (f *file) markSynced() error {
	_, inode, err := f.backingFile()
	f.disk.unsynced.forget(inode)
	return err
}

// rememberSynced saves the pages that a write is about to change for the first time since a sync.
func (f *file) rememberSynced(off, size int64) error {
	fd, inode, err := f.backingFile()
	if err != nil {
		return err
	}
	readable, err := os.Open(fmt.Sprint("/proc/self/fd/", fd)) // fd may be open for writing only
	if err != nil {
		return err
	}
	defer readable.Close()
	u := f.disk.unsynced
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pages == nil {
		u.pages = map[uint64]map[int64][]byte{}
	}
	if u.pages[inode] == nil {
		u.pages[inode] = map[int64][]byte{}
	}
	for at := off - off%cutPageBytes; at < off+size; at += cutPageBytes {
		if u.pages[inode][at] != nil {
			continue
		}
		page := make([]byte, cutPageBytes)
		if _, err := readable.ReadAt(page, at); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		u.pages[inode][at] = page
	}
	return nil
}

// PowerCut gives a percentage of the unsynced pages the content that they had at the last sync of their file, and
// returns their number. The names and sizes of the files stay. No process may have a file of the disk open.
func (d *Disk) PowerCut(lostPercent int, r *rand.Rand) (lost int, err error) {
	err = fs.WalkDir(os.DirFS(d.backing), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		pages := d.unsynced.forget(info.Sys().(*syscall.Stat_t).Ino)
		if len(pages) == 0 {
			return nil
		}
		f, err := os.OpenFile(filepath.Join(d.dir, name), os.O_WRONLY, 0) // through the mount, so that the kernel's cache agrees
		if err != nil {
			return err
		}
		for _, at := range slices.Sorted(maps.Keys(pages)) {
			if at < info.Size() && r.IntN(100) < lostPercent && err == nil {
				_, err = f.WriteAt(pages[at][:min(cutPageBytes, info.Size()-at)], at)
				lost++
			}
		}
		return errors.Join(err, f.Sync(), f.Close())
	})
	return lost, err
}
