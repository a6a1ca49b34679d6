package segment

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/klauspost/compress/s2"
)

const (
	// compressValueBytesMin is the size that one value must reach for its block to be compressed. A
	// read of a small value would spend most of its time on decoding the rest of the block.
	compressValueBytesMin = 512
	// plainBytesMax limits the decoder. Larger blocks are stored uncompressed.
	plainBytesMax = 16 << 20
	// For every failuresPerSkip consecutive blocks that do not shrink, the compressor skips one more
	// block between its attempts, up to skipBlocksMax.
	failuresPerSkip = 16
	skipBlocksMax   = 64
)

var errNoDictionary = errors.New("the block's dictionary is corrupt or missing")

// compressor decides which blocks of one writer are worth an attempt to compress them. The writer's workers share it.
type compressor struct {
	trainer *trainer // nil if the dictionary never changes

	failures, skip atomic.Int64
}

// promising reports whether the compression of a payload may gain enough.
func (c *compressor) promising(plain []byte) bool {
	if len(plain) > plainBytesMax || looksRandom(plain) {
		return false
	}
	skipsLeft := c.skip.Add(-1)
	return skipsLeft < 0
}

// noteAttempt takes the sizes of a payload after and before its compression.
func (c *compressor) noteAttempt(compressed, plain int) {
	if worthwhile(compressed, plain) {
		c.failures.Store(0)
		return
	}
	failures := c.failures.Add(1)
	c.skip.Store(min(failures/failuresPerSkip, skipBlocksMax))
}

func worthwhile(compressed, plain int) bool { return compressed <= plain-plain/3 }

// looksRandom recognizes encrypted and compressed data from a sample. 128 random bytes have about 101
// different values, and 128 bytes of text have at most about 70.
func looksRandom(b []byte) bool {
	const samples, distinctMin = 128, 84
	var seen [4]uint64
	for i := range samples {
		v := b[i*len(b)/samples]
		seen[v/64] |= 1 << (v % 64)
	}
	distinct := 0
	for _, word := range seen {
		distinct += bits.OnesCount64(word)
	}
	return distinct >= distinctMin
}

// encoder writes S2 blocks. The zero value uses no dictionary.
type encoder struct {
	id   dictionaryID
	dict *s2.Dict
}

// newEncoder makes its own s2.Dict, because encoding attaches tables of 288 KiB to it.
func newEncoder(content []byte) encoder { return encoder{idOf(content), s2.MakeDict(content, nil)} }

// thoroughBytesMin is the smallest payload for S2's better encoder. That encoder clears 576 KiB of tables in each
// call, so it takes three times as long for a block of short values, and saves only 5 %.
const thoroughBytesMin = blockBytes + blockBytes/2

// append appends the S2 block of a payload.
func (e encoder) append(b, plain []byte) []byte {
	b = slices.Grow(b, s2.MaxEncodedLen(len(plain)))
	switch {
	case e.dict == nil:
		//lint:ignore SA1019 S2 is the stored format.
		return append(b, s2.Encode(b[len(b):cap(b)], plain)...)
	case len(plain) < thoroughBytesMin:
		//lint:ignore SA1019 S2 is the stored format.
		return append(b, e.dict.Encode(b[len(b):cap(b)], plain)...)
	}
	//lint:ignore SA1019 S2 is the stored format.
	return append(b, e.dict.EncodeBetter(b[len(b):cap(b)], plain)...)
}

// appendBlock appends the compressed block of a payload, with its header.
func (e encoder) appendBlock(b, plain []byte) []byte {
	start := len(b)
	_, seqBytes := binary.Uvarint(plain)
	b = append(b, make([]byte, headerBytes)...)
	b = append(b, plain[:seqBytes]...)
	b = binary.BigEndian.AppendUint32(b, uint32(e.id))
	b = e.append(b, plain)
	fillHeader(b[start:], compressedFlag)
	return b
}

// dictionaryOf returns the dictionary of a block, or 0.
func dictionaryOf(block []byte) dictionaryID {
	if !isCompressed(block) {
		return 0
	}
	_, id, _, _ := splitCompressed(block)
	return id
}

// splitCompressed returns the parts of a compressed block, and the size of its records. The size is negative if the
// block is malformed.
func splitCompressed(block []byte) (seq uint64, id dictionaryID, data []byte, size int) {
	in := decoder{rest: block[headerBytes:]}
	seq, rawID := in.uvarint(), in.take(4)
	size, err := s2.DecodedLen(in.rest)
	if in.bad || err != nil || size > plainBytesMax {
		return 0, 0, nil, -1
	}
	return seq, dictionaryID(binary.BigEndian.Uint32(rawID)), in.rest, size
}

// records returns the encoded records of a verified block. If the block is compressed, they are in
// *buf, which grows as necessary.
func (d *dictionaries) records(block []byte, buf *[]byte) ([]byte, error) {
	if !isCompressed(block) {
		return block[headerBytes:], nil
	}
	seq, id, data, size := splitCompressed(block)
	if size < 0 {
		return nil, errMalformed
	}
	*buf = slices.Grow((*buf)[:0], size)
	var plain []byte
	var err error
	if id == 0 {
		plain, err = s2.Decode(*buf, data)
	} else if dict, ok := d.all()[id]; ok {
		plain, err = dict.decoder.Decode(*buf, data)
	} else {
		return nil, errNoDictionary
	}
	if first, n := binary.Uvarint(plain); err != nil || n <= 0 || first != seq {
		return nil, errMalformed
	}
	return plain, nil
}
