package rowstore

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
)

// The file BLOCKS is a sequence of unsigned varints and bytes, followed by a CRC-32C. It begins with
// the sequence number up to which records are indexed, the number twoFloors, and the index's longkey.Head.
// Each block then has:
//
//	the length of the prefix that its first key shares with that of the previous block
//	the length of the rest of the key, and that rest
//	the stamp of the first bound plus 1, which wraps to 0 for allStamps
//	digest, rows, bytes of keys, bytes of values, floor of the keys, changed, floor of the bookkeeping
const blocksName = "BLOCKS"

// twoFloors marks the present layout of BLOCKS. Release 0.2.0 wrote neither this number, the Head nor the
// second floor, and its first block begins with 0. That release takes the present layout for a malformed
// file, and rebuilds the index.
const twoFloors = 1

func encodeBlocks(v *view) []byte {
	const blockBytesUsual = 40
	raw := binary.AppendUvarint(make([]byte, 0, blockBytesUsual*(1+len(v.blocks))), v.indexed)
	raw = binary.AppendUvarint(append(raw, twoFloors), uint64(v.head))
	var last []byte
	for _, b := range v.blocks {
		key, shared := b.first.key, 0
		for shared < min(len(key), len(last)) && key[shared] == last[shared] {
			shared++
		}
		raw = binary.AppendUvarint(binary.AppendUvarint(raw, uint64(shared)), uint64(len(key)-shared))
		raw, last = append(raw, key[shared:]...), key
		for _, n := range [...]uint64{
			uint64(b.first.below + 1), b.digest, uint64(b.rows), uint64(b.keyBytes), uint64(b.valueBytes),
			uint64(b.floors.keys), uint64(b.changed), uint64(b.floors.bookkeeping),
		} {
			raw = binary.AppendUvarint(raw, n)
		}
	}
	return raw
}

func readBlocks(disk vfs.FS, path string) (*view, error) {
	raw, err := checked.Read(disk, path)
	if err != nil {
		return nil, err
	}
	if string(raw) == spilledBlocks {
		return nil, ErrSpilled
	}
	v, ok := decodeBlocks(raw)
	if !ok {
		return nil, fmt.Errorf("%w: %s is malformed", ErrIndex, path)
	}
	return v, nil
}

func decodeBlocks(raw []byte) (v *view, ok bool) {
	ok = true
	number := func() uint64 {
		n, size := binary.Uvarint(raw)
		ok = ok && size > 0
		raw = raw[max(size, 0):]
		return n
	}
	v = &view{indexed: number()}
	raw, hasTwoFloors := bytes.CutPrefix(raw, []byte{twoFloors})
	if v.head = longkey.OldHead; hasTwoFloors {
		v.head = longkey.Head(number())
		ok = ok && v.head > 0 && v.head <= longkey.OldHead
	}
	var blocks []*block
	var last []byte
	for ok && len(raw) > 0 {
		shared, rest := number(), number()
		if shared > uint64(len(last)) || rest > uint64(len(raw)) {
			return nil, false
		}
		if last = last[:shared:shared]; rest > 0 {
			last = slices.Concat(last, raw[:rest])
		}
		raw = raw[rest:]
		b := &block{first: bound{last, engine.Stamp(number() - 1)}, end: v.indexed, lookup: &lookup{}}
		b.summary = summary{digest: number(), rows: int64(number()), keyBytes: int64(number()), valueBytes: int64(number())}
		b.floors.keys, b.changed = engine.Stamp(number()), engine.Stamp(number())
		if b.floors.bookkeeping = b.floors.keys; hasTwoFloors {
			b.floors.bookkeeping = engine.Stamp(number())
		}
		ok = ok && (len(blocks) == 0 || blocks[len(blocks)-1].first.compare(b.first) < 0)
		blocks = append(blocks, b)
	}
	v.setBlocks(blocks)
	return v, ok && len(blocks) > 0 && blocks[0].first.compare(before(nil, allStamps)) == 0
}
