package segment

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sort"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// readAheadBytes is how much a Reader reads at once while it moves forward through a segment.
const readAheadBytes = 24 << 10

// errRetired is returned by a segment that a rewrite has replaced or that was closed.
var errRetired = errors.New("segment: retired")

// Info describes one segment.
type Info struct {
	ID uint64
	// First is the sequence number of the first record, and Next is the number after the last one.
	First, Next uint64
	// Records is less than Next-First after a rewrite has dropped records.
	Records int64
	// Revision is the revision of the last record.
	Revision int64
	// DataBytes is the length of the blocks. A block counts as uncompressed until it is written.
	// FooterBytes is 0 until the segment is sealed.
	DataBytes, FooterBytes int64
	// SavedBytes is how much longer the blocks would be without compression.
	SavedBytes int64 `json:",omitempty"`
	// HistoryBytes is the uncompressed size of the history rows.
	HistoryBytes int64
	// Dictionaries are those that the blocks need, in the order of their first use.
	Dictionaries []dictionaryID `json:",omitempty"`
}

func (i *Info) sealed() bool { return i.FooterBytes > 0 }

// Bytes is the length of the file.
func (i *Info) Bytes() int64 { return i.DataBytes + i.FooterBytes }

// PlainBytes is the length that the file would have without compression.
func (i *Info) PlainBytes() int64 { return i.Bytes() + i.SavedBytes }

// file is one segment. It has one writer at a time, which may read the fields that it alone changes without mu.
type file struct {
	path  string
	first uint64 // equals info.First and needs no lock
	// damage is nil unless OpenCorrupt has found the segment corrupt. It needs no lock.
	damage *findings

	mu      sync.RWMutex
	info    Info
	f       vfs.File    // nil once the segment is retired
	blocks  []blockInfo // nil until the footer of a sealed segment is read
	written int64       // bytes in the file
	// batches hold the last blocks, which are not in the file yet. unwritten counts these blocks. They have no offset.
	batches   []*batch
	unwritten int

	// Log.manifestMu guards the fields below.
	synced       int64 // durable bytes
	writtenBack  int64 // bytes that have been passed to the disk
	writebackErr error
}

func fileName(id uint64) string { return fmt.Sprintf("%08d%s", id, extension) }

// createFile creates a segment whose first record will have the given sequence number.
func createFile(disk vfs.FS, dir string, id, first uint64) (*file, error) {
	path := disk.PathJoin(dir, fileName(id))
	f, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	return &file{path: path, first: first, info: Info{ID: id, First: first, Next: first}, f: f}, nil
}

// openFile opens a segment that the manifest lists.
func (l *Log) openFile(info Info) (*file, error) {
	disk, dir := l.disk, l.dir
	for _, id := range info.Dictionaries {
		if !l.dictionaries.has(id) {
			return nil, fmt.Errorf("%w: %s and its copy are corrupt or missing", engine.ErrCorrupt, l.dictionaries.path(id, 0))
		}
	}
	s := &file{path: disk.PathJoin(dir, fileName(info.ID)), first: info.First, info: info, written: info.Bytes(), synced: info.Bytes()}
	var stat fs.FileInfo
	err := checked.RetryRead(func() (err error) { stat, err = disk.Stat(s.path); return err })
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: %s is missing", engine.ErrCorrupt, s.path)
	case err != nil:
		return nil, err
	case stat.Size() < info.Bytes():
		return nil, fmt.Errorf("%w: %s has %d of %d synced bytes", engine.ErrCorrupt, s.path, stat.Size(), info.Bytes())
	}
	if s.f, err = disk.OpenReadWrite(s.path, vfs.WriteCategoryUnspecified); err != nil {
		return nil, err
	}
	if !info.sealed() {
		if err := s.scanBlocks(l.dictionaries); err != nil {
			return nil, errors.Join(err, s.f.Close())
		}
	}
	return s, nil
}

// scanBlocks builds the index of a segment that has no footer.
func (s *file) scanBlocks(dicts *dictionaries) error {
	const readAhead = 1 << 20
	var buf, rest, plain []byte
	for offset, size := int64(0), int64(readAhead); offset < s.info.DataBytes; {
		payload, err := firstPayload(rest)
		if left := s.info.DataBytes - offset; errors.Is(err, errMalformed) && int64(len(rest)) < left {
			size = max(size, 2*int64(len(rest))) // the block continues beyond the bytes that were read
			if buf, err = s.readAt(buf, offset, min(size, left)); err != nil {
				return err
			}
			rest = buf
			continue
		}
		var records []byte
		if err == nil {
			records, err = dicts.records(rest[:headerBytes+len(payload)], &plain)
		}
		info := blockInfo{offset: offset}
		var r Record
		for d := (decoder{rest: records}); err == nil && len(d.rest) > 0; {
			first := len(d.rest) == len(records)
			if err = d.next(&r); first {
				info.seq = r.Seq
			}
		}
		if err != nil {
			return s.corrupt(offset, err)
		}
		info.revision = r.Revision
		s.blocks = append(s.blocks, info)
		offset, rest = offset+int64(headerBytes+len(payload)), rest[headerBytes+len(payload):]
	}
	return nil
}

func (s *file) corrupt(offset int64, finding error) error {
	return fmt.Errorf("%w: %s at offset %d: %w", engine.ErrCorrupt, s.path, offset, finding)
}

// readAt reads n bytes of the file into buf, which it enlarges if necessary. A short file and a
// lasting read error are corruption.
func (s *file) readAt(buf []byte, offset, n int64) ([]byte, error) {
	buf = slices.Grow(buf[:0], int(n))[:n]
	var got int
	err := checked.RetryRead(func() (err error) { got, err = s.f.ReadAt(buf, offset); return err })
	switch {
	case got == len(buf):
		return buf, nil
	case errors.Is(err, io.EOF):
		return buf, s.corrupt(offset, io.ErrUnexpectedEOF)
	}
	return buf, err
}

// describe returns the current Info.
func (s *file) describe() Info {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.info
}

// truncate removes the bytes that an earlier process wrote after the last Sync. Overwriting them is not
// enough: if their write failed, ext4 keeps their blocks marked as unwritten while the pages are cached,
// and later data in these blocks reads as zeros after a reboot.
func (s *file) truncate() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if onDisk, ok := s.f.(interface{ Truncate(int64) error }); ok && s.damage == nil {
		return onDisk.Truncate(s.written)
	}
	return nil
}

// sync makes the first n bytes durable. The caller holds Log.manifestMu, which keeps the file open.
func (s *file) sync(n int64) error {
	if n <= s.synced {
		return nil
	}
	if err := s.writeBack(n); err != nil {
		return err
	}
	if err := s.f.SyncData(); err != nil {
		return err
	}
	s.synced = n
	return nil
}

// retire closes the file after the running reads.
func (s *file) retire() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.f
	if s.f = nil; f == nil {
		return nil
	}
	return f.Close()
}

// lockForReading takes the read lock of a segment whose index is in memory. After an error the
// lock is not held.
func (s *file) lockForReading() error {
	s.mu.RLock()
	if s.damage != nil && s.damage.records == 0 {
		return nil // the segment has no block to read, and its file may be missing
	}
	if s.blocks == nil && s.info.sealed() {
		s.mu.RUnlock()
		if err := s.loadFooter(); err != nil {
			return err
		}
		s.mu.RLock()
	}
	if s.f == nil {
		s.mu.RUnlock()
		return errRetired
	}
	return nil
}

// loadFooter reads the index of a sealed segment from the file.
func (s *file) loadFooter() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.f == nil {
		return errRetired
	}
	footer, err := s.readAt(nil, s.info.DataBytes, s.info.FooterBytes)
	if err != nil {
		return err
	}
	blocks, err := decodeFooter(footer, s.info.DataBytes)
	if err != nil {
		return s.corrupt(s.info.DataBytes, err)
	}
	s.blocks = blocks
	return nil
}

// block is a verified, uncompressed payload in a reader's buffers.
type block struct {
	// buf has the bytes at an offset of the segment with an ID. The ID is 0 if they are not from a file.
	buf     []byte
	segment uint64
	offset  int64

	stored  []byte // the block with its header, within buf
	plain   []byte // the output of the decompression
	payload []byte // within buf or plain
	// The payload holds every existing record with a sequence number in [from, to).
	from, to uint64
}

// readBlock reads the block that covers seq, or the first block if seq is below all records. It
// returns io.EOF if seq is above all records. If dicts is nil, it does not set the payload.
func (s *file) readBlock(seq uint64, b *block, dicts *dictionaries) error {
	if err := s.lockForReading(); err != nil {
		return err
	}
	defer s.mu.RUnlock()
	if seq >= s.info.Next || len(s.blocks) == 0 {
		return io.EOF
	}
	i := max(0, sort.Search(len(s.blocks), func(i int) bool { return s.blocks[i].seq > seq })-1)
	info, next := s.blocks[i], s.info.Next
	if i+1 < len(s.blocks) {
		next = s.blocks[i+1].seq
	}
	b.from, b.to = 0, 0
	stored, err := s.readStored(i, b)
	if err != nil {
		return err
	}
	if b.payload = nil; dicts != nil {
		b.payload, err = dicts.records(stored, &b.plain)
	}
	if err != nil {
		return s.corrupt(info.offset, err)
	}
	b.stored, b.from, b.to = stored, info.seq, next
	return nil
}

// copyUnwritten appends the unwritten block with index i to buf.
func (s *file) copyUnwritten(buf []byte, i int) []byte {
	n := 0
	for ; i >= len(s.batches[n].blocks); n++ {
		i -= len(s.batches[n].blocks)
	}
	return s.batches[n].copyBlock(buf, i)
}

// blockEnd returns the offset after the written block with index i.
func (s *file) blockEnd(i int) int64 {
	switch {
	case s.damage != nil:
		return s.damage.ends[i]
	case i+1 < len(s.blocks)-s.unwritten:
		return s.blocks[i+1].offset
	}
	return s.written - s.info.FooterBytes
}

// readStored returns block i with its header, within b.buf. It verifies a block that comes from the file.
func (s *file) readStored(i int, b *block) (stored []byte, err error) {
	if written := len(s.blocks) - s.unwritten; i >= written {
		b.segment, b.buf = 0, s.copyUnwritten(b.buf[:0], i-written)
		return b.buf, nil
	}
	info, end := s.blocks[i], s.blockEnd(i)
	forward, buffered := b.segment == s.info.ID && info.offset >= b.offset, b.offset+int64(len(b.buf))
	if !forward || end > buffered {
		n := end - info.offset
		if forward && info.offset < buffered+blockBytes && n <= readAheadBytes/4 && s.damage == nil {
			n = min(readAheadBytes, s.written-info.offset)
		}
		b.segment = 0
		if b.buf, err = s.readAt(b.buf, info.offset, n); err != nil {
			return nil, err
		}
		b.segment, b.offset = s.info.ID, info.offset
	}
	stored = b.buf[info.offset-b.offset : end-b.offset]
	payload, err := firstPayload(stored)
	if err != nil {
		return nil, s.corrupt(info.offset, err)
	}
	if d := (decoder{rest: payload}); headerBytes+len(payload) != len(stored) || d.uvarint() != info.seq {
		return nil, s.corrupt(info.offset, errors.New("the block does not belong at this offset"))
	}
	return stored, nil
}

// findRevision returns the first sequence number of the first block that reaches a revision.
func (s *file) findRevision(revision int64) (uint64, error) {
	if err := s.lockForReading(); err != nil {
		return 0, err
	}
	defer s.mu.RUnlock()
	i := sort.Search(len(s.blocks), func(i int) bool { return s.blocks[i].revision >= revision })
	if i == len(s.blocks) {
		return s.info.Next, nil
	}
	return s.blocks[i].seq, nil
}
