package bus

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/internal/batchwire"
	"github.com/quartet-kv/quartet/services/internal/buffers"
)

const (
	// decompressedBytesMax limits the encoded batch inside a compressed batch. A larger batch is sent uncompressed.
	decompressedBytesMax = 16 << 20
	// compressibleBytesMin is the size from which a key with its value is worth compressing.
	compressibleBytesMin = 1 << 10
	// partBytes is the size from which no further revision joins a part of a batch (compressInParts).
	partBytes = 192 << 10
)

var errIncompressible = errors.New("bus: compression saves too little")

// Compress returns the form in which b travels to another process. That is b itself, unless compression saves at least
// a third of its size. The receiver must call Decompress. A receiver that does not reads the batch from a store.
func Compress(b *buspb.Batch) *buspb.Batch {
	if !Compressible(b) || proto.Size(b) > decompressedBytesMax {
		return b
	}
	block, err := compressInParts(b)
	if err != nil {
		return b
	}
	c := ToPull(b)
	c.Compressed = block
	c.CompressedChecksum = checksum(block)
	return c
}

// compressInParts returns the S2 block of an encoded batch. It encodes a few revisions at a time, so that its buffers stay
// small. Concatenated protobuf messages decode as one message. It gives up as soon as the parts so far have not saved a third.
func compressInParts(b *buspb.Batch) ([]byte, error) {
	var blocks [][]byte
	var pool buffers.Pool
	surplus := 0 // the bytes saved beyond a third
	part := withoutRevisions(b)
	for rest := b.Revisions; len(rest) > 0; part = new(buspb.Batch) {
		n := 1
		for size := proto.Size(rest[0]); n < len(rest) && size < partBytes; n++ {
			size += proto.Size(rest[n])
		}
		part.Revisions = rest[:n]
		rest = rest[n:]
		size := proto.Size(part)
		buffer := pool.Get(size + s2.MaxEncodedLen(size))
		plain, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend((*buffer)[:0], part)
		if err != nil {
			return nil, err
		}
		//lint:ignore SA1019 The last release decodes only S2.
		block := s2.Encode((*buffer)[size:], plain)
		surplus += size - size/3 - len(block)
		if surplus < 0 {
			pool.Put(buffer)
			return nil, errIncompressible
		}
		blocks = append(blocks, bytes.Clone(block))
		pool.Put(buffer)
	}
	return s2.ConcatBlocks(nil, blocks...)
}

// Decompress reverses Compress. It returns b itself if b is not compressed, and an error if b is corrupt.
func Decompress(b *buspb.Batch) (*buspb.Batch, error) {
	if len(b.Compressed) == 0 {
		return b, nil
	}
	if checksum(b.Compressed) != b.CompressedChecksum {
		return nil, errors.New("bus: a compressed batch has a wrong checksum")
	}
	size, err := s2.DecodedLen(b.Compressed)
	if err != nil || size > decompressedBytesMax {
		return nil, fmt.Errorf("bus: a compressed batch does not state a size of at most %d bytes", decompressedBytesMax)
	}
	plain := &buspb.Batch{}
	data, err := s2.Decode(nil, b.Compressed) // no pool, because the events refer to this buffer
	if err == nil {
		err = batchwire.Unmarshal(data, plain)
	}
	if err != nil {
		return nil, fmt.Errorf("bus: decompress a batch: %w", err)
	}
	return plain, nil
}

func checksum(block []byte) uint32 { return crc32.Checksum(block, crc32.MakeTable(crc32.Castagnoli)) }

// Compressible reports whether Compress would attempt to compress b: at least half of b must be large values that do
// not look random. It reads only a sample of each large value.
func Compressible(b *buspb.Batch) bool {
	promising := 0
	for _, r := range b.Revisions {
		for _, e := range r.Events {
			promising += compressibleBytes(e.Kv) + compressibleBytes(e.PrevKv)
		}
	}
	return promising > 0 && promising >= SizeOf(b)/2
}

// compressibleBytes returns the length of an encoded key and value, or 0 if it is short or looks random.
// 64 random bytes have about 57 distinct values, and 64 bytes of text have at most about 45.
func compressibleBytes(kv []byte) int {
	const samples = 64
	const randomDistinctMin = 48
	if len(kv) < compressibleBytesMin {
		return 0
	}
	var seen [4]uint64
	step := len(kv) / samples
	for i := range samples {
		v := kv[len(kv)-1-i*step]
		seen[v/64] |= 1 << (v % 64)
	}
	distinct := 0
	for _, word := range seen {
		distinct += bits.OnesCount64(word)
	}
	if distinct >= randomDistinctMin {
		return 0
	}
	return len(kv)
}
