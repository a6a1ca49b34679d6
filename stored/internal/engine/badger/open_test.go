package badger

import (
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4/fb"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

func opener(c Config) filetest.OpenFunc {
	return func(dir string) (engine.Engine, error) { return Open(dir, c, slog.New(slog.DiscardHandler)) }
}

func TestSmallerBuffers(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats the suite with other options")
	}
	t.Parallel()
	large := DefaultConfig()
	large.MemtableBytes, large.Fixed = 32<<20, true // as in release 0.1.0
	filetest.SmallerBuffers(t, opener(large), map[string]filetest.OpenFunc{
		"index": func(dir string) (engine.Engine, error) {
			e, err := Open(dir, SmallConfig(), slog.New(slog.DiscardHandler))
			if err == nil && e.db.Opts().MemTableSize > SmallConfig().MemtableBytes {
				t.Errorf("the engine keeps memtables of %d bytes", e.db.Opts().MemTableSize)
			}
			return e, err
		},
	})
}

// Badger ends the process when it meets one of these files.
func TestOpenWithFilesThatBadgerCannotUse(t *testing.T) {
	for name, create := range map[string]func(path string) error{
		"DISCARD": func(path string) error { return os.Mkdir(path, 0o700) },
		"-1.sst":  func(path string) error { return os.WriteFile(path, nil, 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			writeTables(t, dir, 1)
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
			if err := create(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
			e := mustOpen(t, dir)
			defer e.Close()
			check(t, e, 1, rowsPerTable)
		})
	}
}

// Badger uses the number of entries in a block before it verifies the block. A merge that reads a
// wrong number panics in one of Badger's goroutines.
func TestOpenRefusesABlockThatMakesAMergePanic(t *testing.T) {
	dir := t.TempDir()
	writeTables(t, dir, 1)
	wantCorruptAtOpen(t, filetest.Copied(t, dir, func(name string, data []byte) []byte {
		if filepath.Ext(name) == ".sst" {
			end := firstBlockBytes(t, filepath.Join(dir, name))
			sumBytes := int(binary.BigEndian.Uint32(data[end-4:]))
			data[end-4-sumBytes-4] ^= 0x40
		}
		return data
	}))
}

func firstBlockBytes(t *testing.T, path string) int {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	index, err := readTableIndex(f)
	if err != nil {
		t.Fatal(err)
	}
	var first fb.BlockOffset
	index.Offsets(&first, 0)
	return int(first.Len())
}

func BenchmarkOpen(b *testing.B) {
	const commits, rowsPerCommit = 1000, 1000
	dir := b.TempDir()
	e := mustOpen(b, dir)
	for s := engine.Stamp(1); s <= commits; s++ {
		rows := make([]engine.Row, rowsPerCommit)
		for i := range rows {
			rows[i] = engine.Row{Key: key(s*rowsPerCommit + engine.Stamp(i)), Value: make([]byte, 24), Stamp: s}
		}
		if err := e.Write(rows); err != nil {
			b.Fatal(err)
		}
	}
	b.Logf("%d rows in %d MB", commits*rowsPerCommit, e.Size()>>20)
	if err := e.Close(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := mustOpen(b, dir).Close(); err != nil {
			b.Fatal(err)
		}
	}
}
