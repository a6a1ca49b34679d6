package datadir

import (
	"encoding/binary"
	"hash/crc32"
	"path/filepath"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// receiptName is a file in the store's directory. It holds the four numbers of a consensuspb.Receipt,
// with 8 big-endian bytes each, and their CRC-32.
const (
	receiptName  = "RECEIPT"
	receiptBytes = 4 * 8
)

// SaveReceipt overwrites the receipt. The file is not synced, because an older receipt is still true.
func (d *Dir) SaveReceipt(r *consensuspb.Receipt) error {
	if d.Engine == EngineMemory || r == nil {
		return nil
	}
	raw := make([]byte, 0, receiptBytes+crc32.Size)
	for _, n := range []uint64{r.MemberId, r.Epoch, r.History, r.Index} {
		raw = binary.BigEndian.AppendUint64(raw, n)
	}
	return filesys.WriteFile(d.disk(), filepath.Join(d.path(""), receiptName), 0, binary.BigEndian.AppendUint32(raw, crc32.ChecksumIEEE(raw)))
}

// Receipt returns what SaveReceipt wrote, or nil if the file is missing or corrupt.
func (d *Dir) Receipt() *consensuspb.Receipt {
	if d.Engine == EngineMemory {
		return nil
	}
	raw, err := filesys.ReadFile(d.disk(), filepath.Join(d.path(""), receiptName))
	if err != nil || len(raw) != receiptBytes+crc32.Size || binary.BigEndian.Uint32(raw[receiptBytes:]) != crc32.ChecksumIEEE(raw[:receiptBytes]) {
		return nil
	}
	number := func(i int) uint64 { return binary.BigEndian.Uint64(raw[8*i:]) }
	return &consensuspb.Receipt{MemberId: number(0), Epoch: number(1), History: number(2), Index: number(3)}
}
