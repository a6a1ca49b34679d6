package segment

import (
	"errors"
	"fmt"
	"io"
	"sort"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// ErrMissing is returned for a sequence number that has no record.
var ErrMissing = errors.New("segment: no such record")

// Reader reads records, one goroutine at a time. It keeps the last block that it has read. The
// slices of a returned record are valid until the next call.
type Reader struct {
	log     *Log
	block   block
	decoder decoder // within block
	next    uint64  // Next returns the first record at or above it
}

// NewReader returns a Reader before the first record.
func (l *Log) NewReader() *Reader { return &Reader{log: l} }

// BufferBytes is the memory that the Reader keeps.
func (r *Reader) BufferBytes() int { return cap(r.block.buf) + cap(r.block.plain) }

// Read returns the record with a sequence number.
func (r *Reader) Read(seq uint64, record *Record) error {
	r.Seek(seq)
	err := r.Next(record)
	if errors.Is(err, io.EOF) || err == nil && record.Seq != seq {
		return ErrMissing
	}
	return err
}

// Seek moves the Reader before the first record at or above a sequence number.
func (r *Reader) Seek(seq uint64) {
	switch {
	case seq < r.block.from || seq >= r.block.to:
		r.block.from, r.block.to, r.decoder = 0, 0, decoder{}
	case seq < r.next:
		r.decoder = decoder{rest: r.block.payload}
	}
	r.next = seq
}

// SeekRevision moves the Reader at most one block before the first record at or above a revision.
func (r *Reader) SeekRevision(revision int64) error {
	for {
		files := *r.log.files.Load()
		if len(files) == 0 {
			r.Seek(0)
			return nil
		}
		i := sort.Search(len(files)-1, func(i int) bool { return files[i].describe().Revision >= revision })
		seq, err := files[i].findRevision(revision)
		if err == nil {
			r.Seek(seq)
		}
		if err = r.log.unlessReplaced(err); !errors.Is(err, errRetired) {
			return err
		}
	}
}

// unlessReplaced turns errRetired into engine.ErrClosed if the whole log is closed. Otherwise a
// rewrite has replaced the segment, and the caller must look up the new one.
func (l *Log) unlessReplaced(err error) error {
	if errors.Is(err, errRetired) && l.closed.Load() {
		return engine.ErrClosed
	}
	return err
}

// Next returns the next record, or io.EOF at the current end of the log.
func (r *Reader) Next(record *Record) error {
	for {
		if len(r.decoder.rest) == 0 {
			if err := r.readBlock(max(r.next, r.block.to)); err != nil {
				return err
			}
		}
		if err := r.decoder.next(record); err != nil {
			return fmt.Errorf("%w: the block at record %d: %w", engine.ErrCorrupt, r.block.from, err)
		}
		if record.Seq >= r.next {
			r.next = record.Seq + 1
			return nil
		}
	}
}

// readBlock reads the first block that covers or follows seq.
func (r *Reader) readBlock(seq uint64) error { return r.readBlockWith(seq, r.log.dictionaries) }

// storedAt returns the verified block that begins with a record, or nil if there is none. It decodes nothing, and
// does not move the Reader.
func (r *Reader) storedAt(seq uint64) (stored []byte, err error) {
	if err = r.readBlockWith(seq, nil); err == nil && r.block.from == seq {
		stored = r.block.stored
	} else if errors.Is(err, io.EOF) {
		err = nil
	}
	r.block.from, r.block.to, r.decoder = 0, 0, decoder{}
	return stored, err
}

func (r *Reader) readBlockWith(seq uint64, dicts *dictionaries) error {
	for {
		files := *r.log.files.Load()
		i := max(0, sort.Search(len(files), func(i int) bool { return files[i].first > seq })-1)
		err := io.EOF
		for ; i < len(files) && errors.Is(err, io.EOF); i++ {
			err = files[i].readBlock(seq, &r.block, dicts)
		}
		if err == nil {
			r.decoder = decoder{rest: r.block.payload}
		}
		if err = r.log.unlessReplaced(err); !errors.Is(err, errRetired) {
			return err
		}
	}
}

// Verify reads every synced block, every footer and the manifest from the disk. It calls proceed
// with the uncompressed size of each block, and stops if proceed returns an error. It also replaces
// corrupt copies of dictionaries. If that fails, it still verifies the segments.
func (l *Log) Verify(proceed func(bytes int) error) error {
	l.manifestMu.Lock()
	_, err := readManifest(l.disk, l.dir)
	var healErr error
	if err == nil && !l.closed.Load() {
		healErr = l.dictionaries.heal()
	}
	end := l.synced.Next
	l.manifestMu.Unlock()
	if err != nil {
		return err
	}
	for _, f := range *l.files.Load() {
		if info := f.describe(); info.sealed() {
			if err := l.unlessReplaced(f.loadFooter()); err != nil && !errors.Is(err, errRetired) {
				return err
			}
		}
	}
	for r := l.NewReader(); r.block.to < end; {
		if err := r.readBlock(r.block.to); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		if err := proceed(headerBytes + len(r.block.payload)); err != nil {
			return err
		}
	}
	return healErr
}
