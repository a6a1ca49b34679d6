package transfer

import (
	"bytes"
	"fmt"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

const (
	// decompressedBytesMax limits what a compressed chunk may expand to. A larger chunk is sent uncompressed.
	decompressedBytesMax = 16 << 20
	// chunkRowsMax limits the rows of a received chunk. It exceeds what fits in mvcc.ChunkBytes.
	chunkRowsMax = 64 << 10
)

// packer collects the rows of one chunk.
type packer struct{ rows, compressed []byte }

func (p *packer) add(r engine.Row) {
	p.rows = protowire.AppendVarint(p.rows, uint64(r.Stamp))
	p.rows = protowire.AppendBytes(protowire.AppendBytes(p.rows, r.Key), r.Value)
}

// take returns the collected rows and empties the packer.
func (p *packer) take(next uint64) *storepb.PackedRows {
	packed := p.pack(p.rows, next)
	p.rows = p.rows[:0]
	return packed
}

// pack returns a message with a copy of data, which is compressed if that makes it shorter.
func (p *packer) pack(data []byte, next uint64) *storepb.PackedRows {
	packed := &storepb.PackedRows{Data: data, Next: next}
	if len(data) <= decompressedBytesMax {
		if p.compressed = s2.Encode(p.compressed[:cap(p.compressed)], data); len(p.compressed) < len(data) {
			packed.Data, packed.Compressed = p.compressed, true
		}
	}
	packed.Data = bytes.Clone(packed.Data)
	return packed
}

// unpacker decodes chunks into a buffer that it reuses.
type unpacker struct{ buffer []byte }

// unpack returns the content of a chunk. Its blocks and the values of its rows are valid until the next call.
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
	if packed.Blocks {
		return rowstore.Chunk{Dictionaries: packed.Dictionaries, Blocks: data}, nil
	}
	chunk.Rows, err = decodeRows(data)
	return chunk, err
}

// decodeRows decodes the rows that a packer has collected. Their values point into data.
func decodeRows(data []byte) (rows []engine.Row, err error) {
	for len(data) > 0 {
		stamp, a := protowire.ConsumeVarint(data)
		data = data[max(a, 0):]
		key, b := protowire.ConsumeBytes(data)
		data = data[max(b, 0):]
		value, c := protowire.ConsumeBytes(data)
		if min(a, b, c) < 0 || len(key) == 0 || len(rows) == chunkRowsMax {
			return nil, fmt.Errorf("%w: row %d of a chunk is malformed", engine.ErrCorrupt, len(rows))
		}
		data = data[c:]
		rows = append(rows, engine.Row{Key: bytes.Clone(key), Value: value, Stamp: engine.Stamp(stamp)})
	}
	return rows, nil
}
