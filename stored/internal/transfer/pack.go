package transfer

import (
	"bytes"
	"fmt"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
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

// take returns the collected rows and empties the packer. S2 skips over data that does not shrink.
func (p *packer) take(next uint64) *storepb.PackedRows {
	packed := &storepb.PackedRows{Data: p.rows, Next: next}
	if len(p.rows) <= decompressedBytesMax {
		if p.compressed = s2.Encode(p.compressed[:cap(p.compressed)], p.rows); len(p.compressed) < len(p.rows) {
			packed.Data, packed.Compressed = p.compressed, true
		}
	}
	packed.Data, p.rows = bytes.Clone(packed.Data), p.rows[:0]
	return packed
}

// unpacker decodes chunks into a buffer that it reuses.
type unpacker struct{ buffer []byte }

// unpack returns the rows of a chunk. Their values are valid until the next call.
func (u *unpacker) unpack(packed *storepb.PackedRows) (rows []engine.Row, err error) {
	data := packed.Data
	if packed.Compressed {
		if n, err := s2.DecodedLen(data); err == nil && n > decompressedBytesMax {
			return nil, fmt.Errorf("%w: a chunk expands to %d bytes; the limit is %d", engine.ErrCorrupt, n, decompressedBytesMax)
		}
		if u.buffer, err = s2.Decode(u.buffer, data); err != nil {
			return nil, fmt.Errorf("%w: decompress a chunk: %w", engine.ErrCorrupt, err)
		}
		data = u.buffer
	}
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
