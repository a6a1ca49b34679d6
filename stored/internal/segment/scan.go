package segment

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// pageBytes is the unit in which a file with a read error is read.
const pageBytes = 4 << 10

// Gap is the range [From, To) of sequence numbers, whose records are unreadable.
type Gap struct{ From, To uint64 }

// Gaps are ordered and do not overlap.
type Gaps []Gap

// Contain reports whether a sequence number lies in one of the gaps.
func (g Gaps) Contain(seq uint64) bool { return g.Overlap(seq, seq+1) }

// Overlap reports whether any sequence number of [from, to) lies in one of the gaps.
func (g Gaps) Overlap(from, to uint64) bool {
	i := sort.Search(len(g), func(i int) bool { return g[i].To > from })
	return i < len(g) && g[i].From < to
}

// image is the readable content of one segment that may be corrupt.
type image struct {
	raw []byte
	bad []int64 // the ordered offsets of the unreadable pages
}

// load reads a whole file. A missing file is empty.
func (m *image) load(disk vfs.FS, path string) error {
	m.raw, m.bad = m.raw[:0], nil
	var f vfs.File
	err := checked.RetryRead(func() (err error) { f, err = disk.Open(path); return err })
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, engine.ErrCorrupt) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	stat, err := f.Stat()
	if err != nil {
		return err
	}
	size := stat.Size()
	m.raw = slices.Grow(m.raw, int(size))[:size]
	if n, _ := f.ReadAt(m.raw, 0); n == len(m.raw) {
		return nil
	}
	for offset := int64(0); offset < size; offset += pageBytes {
		page := m.raw[offset:min(size, offset+pageBytes)]
		err := checked.RetryRead(func() error { _, err := f.ReadAt(page, offset); return err })
		if errors.Is(err, engine.ErrCorrupt) || errors.Is(err, io.EOF) {
			clear(page)
			m.bad = append(m.bad, offset)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// payloadAt returns the payload of an intact block within [offset, end) whose first number is in
// [from, to), or nil.
func (m *image) payloadAt(offset, end int64, from, to uint64) []byte {
	if offset+headerBytes >= end {
		return nil
	}
	if seq, n := binary.Uvarint(m.raw[offset+headerBytes : end]); n <= 0 || seq < from || seq >= to {
		return nil
	}
	payload, err := firstPayload(m.raw[offset:end])
	i, _ := slices.BinarySearch(m.bad, offset-offset%pageBytes)
	if err != nil || i < len(m.bad) && m.bad[i] < offset+int64(headerBytes+len(payload)) {
		return nil
	}
	return payload
}

// findings are the result of a scan of one segment.
type findings struct {
	blocks  []blockInfo // the intact ones
	ends    []int64     // of those blocks
	records int64
	gaps    Gaps
	corrupt bool // also true if only the footer is corrupt
}

// scan calls each with the records of all intact blocks. If info does not come from a manifest, its
// Records is 0, and its other fields are only bounds.
func (m *image) scan(info Info, dicts *dictionaries, each func(*Record) error) (found findings, err error) {
	var footer []blockInfo
	var plain []byte
	if info.sealed() && int64(len(m.raw)) >= info.Bytes() && m.payloadAt(info.DataBytes, info.Bytes(), 0, 1) != nil {
		footer, _ = decodeFooter(m.raw[info.DataBytes:info.Bytes()], info.DataBytes) // nil if malformed
	}
	end, next, skipped := min(info.DataBytes, int64(len(m.raw))), info.First, false
	for offset := int64(0); offset < end; {
		from, to := next, info.Next
		i := sort.Search(len(footer), func(i int) bool { return footer[i].offset > offset })
		if footer != nil {
			from, to = max(next, footer[i-1].seq), min(to, footer[i-1].seq+1)
		} else if !skipped && uint64(info.Records) == info.Next-info.First {
			to = min(to, next+1)
		}
		if offset > 0 {
			from = max(from, 1) // a footer begins with 0
		}
		payload := m.payloadAt(offset, end, from, to)
		if payload == nil {
			switch {
			case i < len(footer):
				offset = footer[i].offset
			case footer != nil:
				offset = end
			case skipped:
				offset++
			default:
				offset = m.skipBlock(offset, end, next, info.Next)
			}
			skipped = true
			continue
		}
		after := offset + int64(headerBytes+len(payload))
		if payload, err = dicts.records(m.raw[offset:after], &plain); err != nil {
			offset, skipped = after, true
			continue
		}
		first, _ := binary.Uvarint(payload)
		if skipped {
			found.gaps, skipped = append(found.gaps, Gap{next, first}), false
		}
		var r Record
		for d := (decoder{rest: payload}); len(d.rest) > 0; found.records++ {
			if err := d.next(&r); err != nil {
				return found, errors.Join(engine.ErrCorrupt, err)
			}
			if err := each(&r); err != nil {
				return found, err
			}
		}
		found.blocks = append(found.blocks, blockInfo{offset, first, r.Revision})
		offset, next = after, r.Seq+1
		found.ends = append(found.ends, offset)
	}
	if skipped || end < info.DataBytes {
		found.gaps = append(found.gaps, Gap{next, info.Next})
	} else if len(found.gaps) == 0 && found.records < info.Records {
		found.gaps = Gaps{{info.First, info.Next}}
	}
	found.corrupt = len(found.gaps) > 0 || info.sealed() && footer == nil
	return found, nil
}

// skipBlock returns the end of a corrupt block if its length leads to an intact block or to the end of
// the data. Otherwise it returns the next offset, from which the caller searches.
func (m *image) skipBlock(offset, end int64, from, to uint64) int64 {
	if offset+headerBytes < end {
		after := offset + headerBytes + int64(binary.BigEndian.Uint32(m.raw[offset:])&^compressedFlag)
		if after == end || m.payloadAt(after, end, from, to) != nil {
			return after
		}
	}
	return offset + 1
}
