package badger

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dgraph-io/badger/v4/y"
)

// Badger's write-ahead file of a memtable, as its memtable.go writes it: a
// head of WALHeadBytes, then entries of
//
//	meta, user meta, uvarint key bytes, uvarint value bytes, uvarint expiry, key, value, crc32c
//
// and zeros. The file is mapped at twice a memtable's size.
const (
	walExtension = ".mem"
	// WALHeadBytes is the length of a write-ahead file without entries.
	WALHeadBytes    = 20
	walKeyBytesMax  = 1 << 16
	walEntryBufSize = 64 << 10
	walDeleteBit    = 1 // in meta
)

// walScan reads write-ahead files.
type walScan struct{ body []byte }

// scan returns the part of f up to its last intact entry.
func (w *walScan) scan(f *os.File, name string) (FilePrefix, error) {
	file := FilePrefix{Name: name, Bytes: WALHeadBytes}
	if _, err := f.Seek(file.Bytes, io.SeekStart); err != nil {
		return file, fmt.Errorf("badger: seek in %s: %w", name, err)
	}
	r := bufio.NewReaderSize(f, walEntryBufSize)
	for {
		n, version, err := w.entry(r)
		if err != nil {
			return file, fmt.Errorf("badger: read %s: %w", name, err)
		}
		if n == 0 {
			return file, nil
		}
		file.Bytes, file.MaxVersion = file.Bytes+int64(n), max(file.MaxVersion, version)
		file.entries++
	}
}

// entry reads one entry and returns its length, 0 if it is not intact. The version of a delete
// marker is 0.
func (w *walScan) entry(r *bufio.Reader) (bytes int, version uint64, err error) {
	const headMax = 2 + 3*binary.MaxVarintLen64
	head, err := r.Peek(headMax)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, 0, err
	}
	if len(head) < 2 {
		return 0, 0, nil
	}
	at := 2
	var fields [3]uint64
	for i := range fields {
		v, n := binary.Uvarint(head[at:])
		if n <= 0 {
			return 0, 0, nil
		}
		fields[i] = v
		at += n
	}
	key, value := fields[0], fields[1]
	if key == 0 || key > walKeyBytesMax || value > valueLogThreshold {
		return 0, 0, nil
	}
	n := at + int(key) + int(value)
	if cap(w.body) < n+crc32.Size {
		w.body = make([]byte, n+crc32.Size)
	}
	body := w.body[:n+crc32.Size]
	if _, err := io.ReadFull(r, body); err != nil {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return 0, 0, nil
		}
		return 0, 0, err
	}
	if binary.BigEndian.Uint32(body[n:]) != crc32.Checksum(body[:n], castagnoli()) {
		return 0, 0, nil
	}
	if body[0]&walDeleteBit == 0 {
		version = y.ParseTs(body[at : at+int(key)])
	}
	return len(body), version, nil
}

// recoverWAL leaves in dir those of the files that Badger must replay, and removes the others from
// the marker too. flushed is the highest version in Badger's tables. It truncates each file after its
// last intact entry, because Badger cannot open a file that ends in arbitrary bytes.
func (m *Marker) recoverWAL(dir string, files []FilePrefix, flushed uint64) error {
	firstUnflushed := flushedPrefix(files, flushed)
	kept := make(map[string]bool)
	for i, file := range files {
		path := filepath.Join(dir, file.Name)
		var err error
		// Badger would remove a file without entries too, but it would leave a gap in the numbers.
		if i < firstUnflushed || file.Bytes == WALHeadBytes {
			err = os.Remove(path)
		} else {
			kept[file.Name], err = true, os.Truncate(path, file.Bytes)
		}
		if err != nil {
			return fmt.Errorf("badger: recover write-ahead file: %w", err)
		}
	}
	m.Files = slices.DeleteFunc(m.Files, func(f FilePrefix) bool { return !kept[f.Name] })
	m.Flushed = flushed
	return nil
}

// flushedPrefix returns how many of the oldest files belong to memtables that were flushed. Badger
// numbers the files consecutively and flushes them in order, so a file that is missing or emptied
// proves that all older files were flushed. The comparison of versions protects against the gaps
// that release 0.1.0 can leave when it is killed during a start.
func flushedPrefix(files []FilePrefix, flushed uint64) int {
	prefix := 0
	for i := 0; i+1 < len(files) && files[i].MaxVersion <= flushed; i++ {
		if files[i].Bytes == WALHeadBytes || walNumber(files[i+1].Name) != walNumber(files[i].Name)+1 {
			prefix = i + 1
		}
	}
	return prefix
}

// walNumber is the number in the name of a write-ahead file. Badger refuses other names.
func walNumber(name string) int {
	n, _ := strconv.Atoi(strings.TrimSuffix(name, walExtension))
	return n
}

// scanWAL returns how far each write-ahead file is intact, oldest first.
func scanWAL(dir string) ([]FilePrefix, error) {
	names, err := filesOf(dir, walExtension)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(names, func(a, b string) int { return walNumber(a) - walNumber(b) })
	files := make([]FilePrefix, len(names))
	for i, name := range names {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return nil, fmt.Errorf("badger: open write-ahead file: %w", err)
		}
		files[i], err = new(walScan).scan(f, name)
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
	}
	return files, nil
}
