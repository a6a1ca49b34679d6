package pebble

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"
)

// cutLog ends the write-ahead log before its first damaged record, and tells whether
// there was one. What is left is what was committed until then, so an earlier Sync.
func cutLog(fs vfs.FS, dir string) (bool, error) {
	files, err := wal.Scan(wal.Dir{FS: fs, Dirname: dir})
	if err != nil {
		return false, fmt.Errorf("pebble: list logs: %w", err)
	}
	for i, file := range files {
		last := i == len(files)-1
		intact, err := intactBytes(file)
		switch {
		case errors.Is(err, io.EOF), last && errors.Is(err, record.ErrUnexpectedEOF):
			continue
		case !errors.Is(err, record.ErrUnexpectedEOF) && !errors.Is(err, record.ErrInvalidChunk) && !errors.Is(err, record.ErrZeroedChunk):
			return false, fmt.Errorf("pebble: read log %s: %w", file, err)
		}
		for _, later := range files[i+1:] {
			if err := fs.Remove(path(later)); err != nil {
				return false, fmt.Errorf("pebble: remove a write-ahead log that follows a corrupt one: %w", err)
			}
		}
		return true, cut(fs, path(file), intact)
	}
	return false, nil
}

func path(l wal.LogicalLog) string {
	_, p := l.SegmentLocation(0) // there are more only where logs have a second disk
	return p
}

// intactBytes is where a log's first record begins that cannot be read, and why that is.
func intactBytes(l wal.LogicalLog) (int64, error) {
	r := l.OpenForRead()
	defer r.Close()
	for {
		if _, at, err := r.NextRecord(); err != nil {
			return at.Physical, err
		}
	}
}

// cut replaces a file by its first bytes.
func cut(fs vfs.FS, path string, size int64) error {
	from, err := fs.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := fs.Create(path+".cut", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, io.NewSectionReader(from, 0, size))
	if err := errors.Join(err, to.Sync(), to.Close()); err != nil {
		return fmt.Errorf("pebble: truncate a write-ahead log: %w", err)
	}
	return fs.Rename(path+".cut", path)
}
