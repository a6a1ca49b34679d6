package transfer

import (
	"bytes"
	"fmt"

	"github.com/klauspost/compress/s2"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

const (
	// decompressedBytesMax limits what a compressed chunk may expand to. A larger chunk is sent uncompressed.
	decompressedBytesMax = 16 << 20
)

// packer compresses chunks.
type packer struct{ compressed []byte }

// pack returns a message with a copy of data, which is compressed if that makes it shorter.
func (p *packer) pack(data []byte, next uint64) *storepb.PackedRows {
	packed := &storepb.PackedRows{Data: data, Next: next}
	if len(data) <= decompressedBytesMax {
		//lint:ignore SA1019 The last release decodes only S2.
		if p.compressed = s2.Encode(p.compressed[:cap(p.compressed)], data); len(p.compressed) < len(data) {
			packed.Data, packed.Compressed = p.compressed, true
		}
	}
	packed.Data = bytes.Clone(packed.Data)
	return packed
}

// unpacker decodes chunks into a buffer that it reuses.
type unpacker struct{ buffer []byte }

// unpack returns the content of a chunk. Its blocks are valid until the next call.
func (u *unpacker) unpack(packed *storepb.PackedRows) (chunk rowstore.Chunk, err error) {
	data := packed.Data
	if packed.Compressed {
		if n, err := s2.DecodedLen(data); err == nil && n > decompressedBytesMax {
			return chunk, fmt.Errorf("%w: a chunk expands to %d bytes; the limit is %d", engine.ErrCorrupt, n, decompressedBytesMax)
		}
		if u.buffer, err = s2.Decode(u.buffer, data); err != nil {
			return chunk, fmt.Errorf("%w: decompress a chunk: %w", engine.ErrCorrupt, err)
		}
		data = u.buffer
	}
	return rowstore.Chunk{Dictionaries: packed.Dictionaries, Blocks: data}, nil
}
