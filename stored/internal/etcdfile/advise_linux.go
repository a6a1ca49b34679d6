package etcdfile

import (
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// adviseScan turns on the readahead that bbolt disables, and unmaps the pages that were read. A file larger
// than the memory would otherwise be read one page at a time, and count as the process's memory.
func adviseScan(tx *bbolt.Tx) {
	for _, advice := range []uintptr{unix.MADV_NORMAL, unix.MADV_DONTNEED} {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, tx.DB().Info().Data, uintptr(tx.Size()), advice) // only a hint
	}
}
