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
	"github.com/dgraph-io/badger/v4/y"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// A table file, as Badger writes it without compression and encryption:
//
//	file   block ... block  index  u32 index bytes  checksum  u32 checksum bytes
//	block  entries  u32 offset of each entry  u32 number of entries  checksum  u32 checksum bytes
//	entry  u16 bytes shared with the block's first key  u16 bytes that follow  key suffix  value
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

// tableFile describes a table whose index and last block are intact.
type tableFile struct {
	path        string
	first, last []byte // Badger's keys, without their versions
	maxVersion  uint64
}

// inspectTable verifies the parts of a table that Badger reads when it opens the table.
func inspectTable(path string) (tableFile, error) {
	t := tableFile{path: path}
	err := withTableIndex(path, func(f *os.File, index *fb.TableIndex) error {
		var at fb.BlockOffset
		index.Offsets(&at, 0)
		t.first, t.maxVersion = slices.Clone(y.ParseKey(at.KeyBytes())), index.MaxVersion()
		index.Offsets(&at, index.OffsetsLength()-1)
		block := make([]byte, at.Len())
		if _, err := f.ReadAt(block, int64(at.Offset())); err != nil {
			return err
		}
		body, err := verifyBlock(block)
		if err != nil {
			return fmt.Errorf("last block: %w", err)
		}
		t.last = y.ParseKey(lastKey(body, at.KeyBytes()))
		return nil
	})
	return t, err
}

// verifyBlocks verifies the checksum of every block.
func (t tableFile) verifyBlocks() error {
	return withTableIndex(t.path, func(f *os.File, index *fb.TableIndex) error {
		r := bufio.NewReaderSize(f, tableReadBytes)
		var at fb.BlockOffset
		var block []byte
		for i := range index.OffsetsLength() {
			index.Offsets(&at, i)
			block = slices.Grow(block[:0], int(at.Len()))[:at.Len()]
			_, err := io.ReadFull(r, block)
			if err == nil {
				_, err = verifyBlock(block)
			}
			if err != nil {
				return fmt.Errorf("block at offset %d: %w", at.Offset(), err)
			}
		}
		return nil
	})
}

// withTableIndex calls read with a table's file and verified index. Every error wraps
// engine.ErrCorrupt, unless the file exists and cannot be opened.
func withTableIndex(path string, read func(*os.File, *fb.TableIndex) error) error {
	f, err := os.Open(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("badger: %w", err)
	}
	if err == nil {
		defer f.Close()
		var index *fb.TableIndex
		if index, err = readTableIndex(f); err == nil {
			err = read(f, index)
		}
	}
	if err != nil {
		return fmt.Errorf("badger: table %s: %w: %w", filepath.Base(path), err, engine.ErrCorrupt)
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

// verifyBlock returns a block without its checksum.
func verifyBlock(block []byte) ([]byte, error) {
	body, sum, ok := cutChecksum(block)
	if !ok || uint64(crc32.Checksum(body, castagnoli())) != sum {
		return nil, errBadChecksum
	}
	return body, nil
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

// lastKey returns the last key of a verified block whose first key is given.
func lastKey(body, first []byte) []byte {
	entry := body[binary.NativeEndian.Uint32(body[len(body)-8:]):]
	shared, suffix := int(binary.NativeEndian.Uint16(entry)), int(binary.NativeEndian.Uint16(entry[2:]))
	return slices.Concat(first[:shared], entry[4:4+suffix])
}
