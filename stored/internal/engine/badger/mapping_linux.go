package badger

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// CheckMappings returns an error if the mount refuses a system call with which Badger writes its files. It creates and
// removes a file at path. Open reports all other failures.
func CheckMappings(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil
	}
	defer os.Remove(path)
	defer f.Close()
	err = tryMapping(f)
	if !filesys.Refused(err) {
		return nil
	}
	return err
}

// tryMapping maps, syncs and shrinks a file. It writes to no page, because that raises SIGBUS on a full disk.
func tryMapping(f *os.File) error {
	page := os.Getpagesize()
	err := f.Truncate(int64(2 * page))
	if err != nil {
		return err
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, 2*page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	defer func() { _ = unix.Munmap(mapped) }() // it fails only for an unknown mapping
	err = unix.Msync(mapped, unix.MS_SYNC)
	if err != nil {
		return os.NewSyscallError("msync", err)
	}
	shrunk, err := unix.Mremap(mapped, page, unix.MREMAP_MAYMOVE)
	if err != nil {
		return os.NewSyscallError("mremap", err)
	}
	mapped = shrunk
	return nil
}
