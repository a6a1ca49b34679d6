package segment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// blockBytes is the payload size at which a block is finished.
	blockBytes = 4 << 10
	// headerBytes is the size of a block's length and checksum.
	headerBytes = 8
	// compressedFlag is set in the length of a compressed block.
	compressedFlag uint32 = 1 << 31
	// nameOffsetMax is how far into a value the encoder looks for the record's name.
	nameOffsetMax = 8
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	errChecksum  = errors.New("the block fails its checksum")
	errMalformed = errors.New("the block is malformed")
)

// Record is one version of one row.
type Record struct {
	// Seq is the record's address. Append assigns it.
	Seq uint64
	// Stamp and Revision never decrease from one record to the next.
	Stamp    uint64
	Revision int64
	// Kind and Name are the first byte of the row's key and the rest of it.
	Kind  byte
	Name  []byte
	Value []byte
}

// numbers are the fields that a record stores as differences from the previous record.
type numbers struct {
	seq, stamp uint64
	revision   int64
}

func (r *Record) numbers() numbers { return numbers{r.Seq, r.Stamp, r.Revision} }

// fitsBlock reports whether a record joins an unfinished block instead of beginning the next one.
func fitsBlock(block []byte, r *Record) bool { return len(block)+len(r.Value) <= blockBytes }

// Alone reports whether a record with a value of that size is always the only record of its block.
func Alone(valueBytes uint32) bool { return valueBytes > blockBytes }

// appendRecord encodes r after a record with the numbers last.
func appendRecord(b []byte, r *Record, last numbers) []byte {
	b = binary.AppendUvarint(b, r.Seq-last.seq)
	b = binary.AppendUvarint(b, r.Stamp-last.stamp)
	b = binary.AppendUvarint(b, uint64(r.Revision-last.revision))
	b = append(b, r.Kind)
	b = binary.AppendUvarint(b, uint64(len(r.Name)))
	offset := bytes.Index(r.Value[:min(len(r.Value), nameOffsetMax+len(r.Name))], r.Name)
	b = binary.AppendUvarint(b, uint64(offset+1))
	b = binary.AppendUvarint(b, uint64(len(r.Value)))
	if offset < 0 {
		b = append(b, r.Name...)
	}
	return append(b, r.Value...)
}

// Marshal encodes one record alone. If its value contains its name, the name takes no space.
func Marshal(r *Record) []byte { return appendRecord(nil, r, numbers{}) }

// Unmarshal decodes the result of Marshal. The record's slices point into b.
func Unmarshal(b []byte) (r Record, err error) {
	err = (&decoder{rest: b}).next(&r)
	return r, err
}

// decoder reads the records of one payload.
type decoder struct {
	rest []byte
	last numbers
	bad  bool
}

// next decodes a record, whose slices point into the payload.
func (d *decoder) next(r *Record) error {
	d.last.seq += d.uvarint()
	d.last.stamp += d.uvarint()
	d.last.revision += int64(d.uvarint())
	kind := d.take(1)
	nameBytes, offset, valueBytes := d.uvarint(), d.uvarint(), d.uvarint()
	if offset == 0 {
		r.Name = d.take(nameBytes)
	}
	r.Value = d.take(valueBytes)
	if d.bad || offset > 0 && (offset-1 > valueBytes || nameBytes > valueBytes-(offset-1)) {
		return errMalformed
	}
	if offset > 0 {
		r.Name = r.Value[offset-1:][:nameBytes:nameBytes]
	}
	r.Seq, r.Stamp, r.Revision, r.Kind = d.last.seq, d.last.stamp, d.last.revision, kind[0]
	return nil
}

// eachRecord calls each with the records of a payload, until each returns an error.
func eachRecord(payload []byte, each func(*Record) error) error {
	var r Record
	for d := (decoder{rest: payload}); len(d.rest) > 0; {
		if err := d.next(&r); err != nil {
			return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
		}
		if err := each(&r); err != nil {
			return err
		}
	}
	return nil
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.bad = true
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.rest)) {
		d.bad = true
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// fillHeader writes the length and the checksum of a block that has room for them at its start.
// flag is 0 or compressedFlag. It seeds the checksum, which therefore covers it.
func fillHeader(block []byte, flag uint32) {
	payload := block[headerBytes:]
	binary.BigEndian.PutUint32(block, uint32(len(payload))|flag)
	binary.BigEndian.PutUint32(block[4:], crc32.Update(flag, castagnoli, payload))
}

func isCompressed(block []byte) bool { return binary.BigEndian.Uint32(block)&compressedFlag != 0 }

// firstPayload verifies the block at the start of b and returns its payload.
func firstPayload(b []byte) ([]byte, error) {
	if len(b) < headerBytes {
		return nil, errMalformed
	}
	length := binary.BigEndian.Uint32(b)
	n := uint64(length &^ compressedFlag)
	if n == 0 || n > uint64(len(b)-headerBytes) {
		return nil, errMalformed
	}
	payload := b[headerBytes:][:n]
	if binary.BigEndian.Uint32(b[4:]) != crc32.Update(length&compressedFlag, castagnoli, payload) {
		return nil, errChecksum
	}
	return payload, nil
}

// blockInfo is the entry of one block in a segment's sparse index.
type blockInfo struct {
	offset   int64
	seq      uint64 // of the first record
	revision int64  // of the last record
}

func appendFooter(b []byte, blocks []blockInfo) []byte {
	start := len(b)
	b = append(b, make([]byte, headerBytes)...)
	var last blockInfo
	for _, info := range blocks {
		b = binary.AppendUvarint(b, uint64(info.offset-last.offset))
		b = binary.AppendUvarint(b, info.seq-last.seq)
		b = binary.AppendUvarint(b, uint64(info.revision-last.revision))
		last = info
	}
	fillHeader(b[start:], 0)
	return b
}

// decodeFooter returns the index of a segment with dataBytes of blocks.
func decodeFooter(footer []byte, dataBytes int64) ([]blockInfo, error) {
	payload, err := firstPayload(footer)
	if err != nil {
		return nil, err
	}
	var blocks []blockInfo
	var info blockInfo
	for d := (decoder{rest: payload}); len(d.rest) > 0; {
		step := d.uvarint()
		if step >= uint64(dataBytes-info.offset) || (step == 0) != (len(blocks) == 0) {
			return nil, errMalformed
		}
		info.offset += int64(step)
		info.seq += d.uvarint()
		info.revision += int64(d.uvarint())
		if d.bad {
			return nil, errMalformed
		}
		blocks = append(blocks, info)
	}
	return append(make([]blockInfo, 0, len(blocks)), blocks...), nil
}
