package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// SaveKeyCounts writes <engine>.index, which holds the number of keys in each block of the keyspace at
// a checkpoint. The file is not synced, because a start can count the keys without it.
func (d *Dir) SaveKeyCounts(at engine.Position, blocks keyspace.Blocks) error {
	path := d.path(indexSuffix)
	if err := filesys.WriteFile(d.disk(), path+durable.TempSuffix, os.O_TRUNC, encodeIndex(at, blocks)); err != nil {
		return fmt.Errorf("save the key counts: %w", err)
	}
	return d.disk().Rename(path+durable.TempSuffix, path)
}

// KeyCounts returns what SaveKeyCounts wrote, if that was for this position and this number of keys.
func (d *Dir) KeyCounts(at engine.Position, keys int64) (b keyspace.Blocks, ok bool) {
	if d.Engine == EngineMemory {
		return b, false
	}
	raw, err := filesys.ReadFile(d.disk(), d.path(indexSuffix))
	if err != nil {
		return b, false
	}
	b, err = decodeIndex(at, raw)
	total := int64(0)
	for _, n := range b.Counts {
		total += int64(n)
	}
	if err != nil || total != keys {
		d.Log.Info("the saved key counts do not match the store; counting the keys again", "keys", total, "err", err)
		return b, false
	}
	return b, true
}

// The file is the position, the blocks and a crc32c of it all.

func encodeIndex(at engine.Position, blocks keyspace.Blocks) []byte {
	b := appendPosition(nil, at)
	for i, first := range blocks.Firsts {
		b = binary.AppendUvarint(b, uint64(len(first)))
		b = append(b, first...)
		b = binary.AppendUvarint(b, uint64(blocks.Counts[i]))
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

func appendPosition(b []byte, at engine.Position) []byte {
	for _, n := range []uint64{uint64(at.Log.Epoch), uint64(at.Log.Index), uint64(at.Log.Term), uint64(at.Stamp)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

func decodeIndex(at engine.Position, raw []byte) (blocks keyspace.Blocks, err error) {
	body := raw[:max(0, len(raw)-crc32.Size)]
	if len(body) == len(raw) || binary.BigEndian.Uint32(raw[len(body):]) != crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)) {
		return blocks, errors.New("the file fails its checksum")
	}
	here := appendPosition(nil, at)
	if len(body) < len(here) || !slices.Equal(body[:len(here)], here) {
		return blocks, errors.New("the file belongs to another checkpoint")
	}
	for b := body[len(here):]; len(b) > 0; {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return blocks, errors.New("the file is truncated")
		}
		first := string(b[n : n+int(size)])
		count, m := binary.Uvarint(b[n+int(size):])
		if m <= 0 {
			return blocks, errors.New("the file is truncated")
		}
		blocks.Firsts, blocks.Counts = append(blocks.Firsts, first), append(blocks.Counts, int(count))
		b = b[n+int(size)+m:]
	}
	return blocks, nil
}
