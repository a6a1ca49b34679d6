package format1

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
)

// unlistedExtension is appended to the name of a table that Badger's manifest does not list.
const unlistedExtension = ".unlisted"

// OpenBadger opens the Badger engine of a store. The rows that were read are complete only if Close succeeds.
func OpenBadger(dir string, c badger.Config, log *slog.Logger) (Store, error) {
	c.SoleCopy = badgerDir(dir)
	e, err := badger.Open(dir, c, log)
	if err != nil {
		return Store{}, err
	}
	return Store{badgerEngine{e, dir}, e.Position()}, nil
}

type badgerEngine struct {
	engine.Engine
	dir string
}

// Close verifies the tables again, because a read silently skips a block that became corrupt after Open.
func (e badgerEngine) Close() error {
	if err := e.Engine.Close(); err != nil {
		return err
	}
	_, err := badger.Inspect(e.dir)
	return err
}

// badgerDir implements badger.SoleCopy.
type badgerDir string

// Protect refuses a directory that has lost synced rows, and renames the unlisted tables. Such a table
// is usually the output of an interrupted merge, but it holds unique rows if the manifest has lost its end.
func (d badgerDir) Protect(f badger.Files) error {
	if err := checkWAL(f.Marker, f.WAL, f.Flushed); err != nil {
		return err
	}
	for _, name := range f.Unlisted {
		path := filepath.Join(string(d), name)
		if err := os.Rename(path, path+unlistedExtension); err != nil {
			return fmt.Errorf("badger: %w", err)
		}
	}
	return nil
}

// checkWAL checks that every synced row is in a write-ahead file or has reached the tables.
func checkWAL(m *badger.Marker, files []badger.FilePrefix, flushed uint64) error {
	if flushed < m.Flushed {
		return fmt.Errorf("badger: the tables end at version %d, but version %d was synced: %w", flushed, m.Flushed, engine.ErrCorrupt)
	}
	for _, synced := range m.Files {
		intact := int64(badger.WALHeadBytes)
		if i := slices.IndexFunc(files, func(f badger.FilePrefix) bool { return f.Name == synced.Name }); i >= 0 {
			intact = files[i].Bytes
		}
		// Badger empties and removes a file after it has flushed the memtable.
		gone := intact == badger.WALHeadBytes && synced.MaxVersion <= flushed
		if intact < synced.Bytes && !gone {
			return fmt.Errorf("badger: %s is intact for %d of %d synced bytes: %w", synced.Name, intact, synced.Bytes, engine.ErrCorrupt)
		}
	}
	return nil
}

// Data format 1 kept values of 4 KiB and more in files beside Badger's. Their rows hold a pointer,
// in big-endian integers:
//
//	uint32 number of the file, uint64 offset of the entry, uint32 length of the value, uint32 checksum
const (
	pointerBytes = 20
	// entryHeadBytes and the key precede the value in an entry.
	entryHeadBytes = 20
	// apartBytesMax is the largest value of format 1.
	apartBytesMax = 64 << 20
)

// ReadValue reads and verifies the value that a pointer names.
func (d badgerDir) ReadValue(pointer, key []byte, s engine.Stamp) ([]byte, error) {
	if len(pointer) != pointerBytes {
		return nil, fmt.Errorf("badger: row %q@%d has a malformed pointer: %w", key, s, engine.ErrCorrupt)
	}
	name := fmt.Sprintf("%08x.val", binary.BigEndian.Uint32(pointer))
	offset := int64(binary.BigEndian.Uint64(pointer[4:])) + entryHeadBytes + int64(len(key))
	value := make([]byte, min(binary.BigEndian.Uint32(pointer[12:]), apartBytesMax))
	f, err := os.Open(filepath.Join(string(d), name))
	if err == nil {
		_, err = f.ReadAt(value, offset)
		err = errors.Join(err, f.Close())
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) || err == nil && badger.Checksum(key, s, value) != binary.BigEndian.Uint32(pointer[16:]) {
		return nil, fmt.Errorf("badger: the value of %q@%d in %s is missing or fails its checksum: %w", key, s, name, engine.ErrCorrupt)
	}
	return value, err
}
