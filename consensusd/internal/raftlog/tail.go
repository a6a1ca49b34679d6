package raftlog

import (
	"fmt"
	"os"
	"path/filepath"
)

// rewriteTail makes the bytes of a segment up to end durable. Those before synced are known to be durable.
//
// A sync is not enough. After a failed writeback, Linux marks the pages clean and keeps them in its cache, so
// a later process reads data that is not on the disk and that no sync will write. Nothing shows that this has
// happened, because the previous process may have been killed before it saw the error.
func (s *segment) rewriteTail(synced, end int64) error {
	size, err := s.file.Size()
	if err != nil {
		return err
	}
	page := int64(os.Getpagesize())
	from, to := synced/page*page, min((end+page-1)/page*page, size)
	pages := make([]byte, to-from)
	if n, err := s.file.ReadAt(pages, from); n < len(pages) {
		return err
	}
	// The kernel may have evicted such a page since recovery read it.
	for off := synced; off < end; {
		rec, ok := parse(pages[off-from:], s.seq, off)
		if !ok {
			return fmt.Errorf("the unsynced record at offset %d was lost from the page cache; start the member again", off)
		}
		off += int64(rec.size)
	}
	// ext4 takes the cached page of a failed write for a written part of a preallocated file. It would write
	// the page again, and still read zeros after a reboot. Only clean pages can be evicted.
	if err := s.file.SyncData(); err != nil {
		return err
	}
	if err := s.file.Evict(); err != nil {
		return err
	}
	if _, err := s.file.WriteAt(pages, from); err != nil {
		return err
	}
	return s.file.SyncData()
}

// syncNames makes the names of the log's files and of its directory durable. The previous process may have
// been killed between a rename and the sync of the directory.
func (l *Log) syncNames() error {
	err := l.syncDir(l.o.Dir)
	if err != nil {
		return err
	}
	return l.syncDir(filepath.Dir(l.o.Dir))
}
