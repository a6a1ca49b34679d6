package badger

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/pb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// A table file, as Badger writes it without compression and encryption:
//
//	file   block ... block  index  u32 index bytes  checksum  u32 checksum bytes
//	block  content  checksum  u32 checksum bytes
//
// This file reads that format independently of Badger, which panics on some corruption and
// ignores the rest.
const (
	// checksumBytesMax bounds an encoded pb.Checksum.
	checksumBytesMax = 16
	// tableTailBytes covers everything that follows the index.
	tableTailBytes = 4 + checksumBytesMax + 4
	// tableReadBytes is the size of one read while all blocks of a table are verified.
	tableReadBytes = 256 << 10
)

var errBadChecksum = errors.New("checksum mismatch")

// verifyTable verifies the index and every block of a table, and returns the table's highest version.
// Every error wraps engine.ErrCorrupt, unless the file exists and cannot be opened.
func verifyTable(path string) (maxVersion uint64, err error) {
	f, err := os.Open(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("badger: %w", err)
	}
	var index *fb.TableIndex
	if err == nil {
		defer f.Close()
		index, err = readTableIndex(f)
	}
	if err == nil {
		err = verifyBlocks(f, index)
	}
	if err != nil {
		return 0, fmt.Errorf("badger: table %s: %w: %w", filepath.Base(path), err, engine.ErrCorrupt)
	}
	return index.MaxVersion(), nil
}

func verifyBlocks(f *os.File, index *fb.TableIndex) error {
	r := bufio.NewReaderSize(f, tableReadBytes)
	var at fb.BlockOffset
	var block []byte
	for i := range index.OffsetsLength() {
		index.Offsets(&at, i)
		block = slices.Grow(block[:0], int(at.Len()))[:at.Len()]
		if _, err := io.ReadFull(r, block); err != nil {
			return fmt.Errorf("block at offset %d: %w", at.Offset(), err)
		}
		if body, sum, ok := cutChecksum(block); !ok || uint64(crc32.Checksum(body, castagnoli())) != sum {
			return fmt.Errorf("block at offset %d: %w", at.Offset(), errBadChecksum)
		}
	}
	return nil
}

func readTableIndex(f *os.File) (*fb.TableIndex, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	tail := make([]byte, tableTailBytes)
	tailAt := info.Size() - tableTailBytes
	if tailAt <= 0 {
		return nil, io.ErrUnexpectedEOF
	}
	if _, err := f.ReadAt(tail, tailAt); err != nil {
		return nil, err
	}
	rest, sum, ok := cutChecksum(tail)
	if !ok {
		return nil, errors.New("the footer is invalid")
	}
	indexEnd := tailAt + int64(len(rest)) - 4
	indexBytes := int64(binary.BigEndian.Uint32(rest[len(rest)-4:]))
	if indexBytes == 0 || indexBytes > indexEnd {
		return nil, errors.New("the length of the index is invalid")
	}
	raw := make([]byte, indexBytes)
	if _, err := f.ReadAt(raw, indexEnd-indexBytes); err != nil {
		return nil, err
	}
	if uint64(crc32.Checksum(raw, castagnoli())) != sum {
		return nil, fmt.Errorf("index: %w", errBadChecksum)
	}
	return fb.GetRootAsTableIndex(raw, 0), nil
}

// cutChecksum removes the checksum from the end of a block or a file. At least four bytes remain.
func cutChecksum(data []byte) (rest []byte, sum uint64, ok bool) {
	end := len(data) - 4
	if end < 0 {
		return nil, 0, false
	}
	size := binary.BigEndian.Uint32(data[end:])
	if size > checksumBytesMax || int(size)+4 > end {
		return nil, 0, false
	}
	var c pb.Checksum
	if proto.Unmarshal(data[end-int(size):end], &c) != nil || c.Algo != pb.Checksum_CRC32C {
		return nil, 0, false
	}
	return data[:end-int(size)], c.Sum, true
}
