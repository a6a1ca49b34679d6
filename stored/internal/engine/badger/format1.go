package badger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Data format 1 kept values of 4 KiB and more in files beside Badger's. The engine only reads them,
// for the conversion to format 2. A row of kindApart holds a pointer, in big-endian integers:
//
//	uint32 number of the file, uint64 offset of the entry, uint32 length of the value, uint32 checksum
const (
	pointerBytes = 20
	// entryHeadBytes and the key precede the value in an entry.
	entryHeadBytes = 20
	// apartBytesMax is the largest value of format 1.
	apartBytesMax = 64 << 20
)

// readApart reads and verifies the value that a pointer names.
func (e *Engine) readApart(pointer, key []byte, s engine.Stamp) ([]byte, error) {
	name := fmt.Sprintf("%08x.val", binary.BigEndian.Uint32(pointer))
	offset := int64(binary.BigEndian.Uint64(pointer[4:])) + entryHeadBytes + int64(len(key))
	value := make([]byte, min(binary.BigEndian.Uint32(pointer[12:]), apartBytesMax))
	f, err := os.Open(filepath.Join(e.dir, name))
	if err == nil {
		_, err = f.ReadAt(value, offset)
		err = errors.Join(err, f.Close())
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) || err == nil && checksum(key, s, value) != binary.BigEndian.Uint32(pointer[16:]) {
		return nil, fmt.Errorf("badger: the value of %q@%d in %s is missing or fails its checksum: %w", key, s, name, engine.ErrCorrupt)
	}
	return value, err
}

// RefusalName is the file that makes every release refuse to open Badger in a directory, if it has
// the content that Refusal returns.
const RefusalName = markerName

// Refusal returns a marker of a version that no release knows.
func Refusal() []byte {
	line := fmt.Appendf(nil, `{"Version":%d,"Note":"This store has data format 2. Release 0.1.0 cannot open it."}`, markerVersion+1)
	return fmt.Appendf(nil, "%s\n%s", line, markerSum(line))
}
