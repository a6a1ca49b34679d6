package format1

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	badgerdb "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

// writeFormat1 commits rows as data format 1 did, and returns the content of their value file.
func writeFormat1(t *testing.T, dir string, number uint32, rows []engine.Row) (file []byte) {
	t.Helper()
	be := binary.BigEndian
	db, err := badgerdb.OpenManaged(badgerdb.DefaultOptions(dir).WithLogger(nil).WithCompression(options.None))
	must(t, err)
	defer db.Close()
	wb := db.NewManagedWriteBatch()
	defer wb.Cancel()
	for _, r := range rows {
		pointer := be.AppendUint64(be.AppendUint32(nil, number), uint64(len(file)))
		pointer = be.AppendUint32(be.AppendUint32(pointer, uint32(len(r.Value))), badger.Checksum(r.Key, r.Stamp, r.Value))
		head := be.AppendUint32(be.AppendUint32(nil, uint32(len(r.Key))), uint32(len(r.Value)))
		head = append(be.AppendUint64(head, uint64(r.Stamp)), r.Key...)
		file = append(append(be.AppendUint32(file, crc32.Checksum(head, crc32.MakeTable(crc32.Castagnoli))), head...), r.Value...)
		value := append(be.AppendUint32([]byte{2}, badger.Checksum(r.Key, r.Stamp, pointer)), pointer...)
		entry := badgerdb.NewEntry(append([]byte("r"), r.Key...), value)
		if err := wb.SetEntryAt(entry, uint64(r.Stamp)+1); err != nil {
			t.Fatal(err)
		}
	}
	if err := wb.Flush(); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestValueFilesOfFormat1(t *testing.T) {
	rows := []engine.Row{
		{Key: []byte("first"), Value: bytes.Repeat([]byte("ab"), 2<<10), Stamp: 1},
		{Key: []byte("second key"), Value: bytes.Repeat([]byte("cde"), 64<<10), Stamp: 2},
	}
	dir := t.TempDir()
	intact, path := writeFormat1(t, dir, 0x1f, rows), filepath.Join(dir, "0000001f.val")
	e, err := openBadger(dir)
	must(t, err)
	defer e.Close()
	flipped := bytes.Clone(intact)
	flipped[len(flipped)-1] ^= 1
	for _, c := range []struct {
		name     string
		file     []byte
		readable int
	}{
		{"missing", nil, 0},
		{"intact", intact, 2},
		{"flipped bit", flipped, 1},
		{"truncated", intact[:len(intact)-1], 1},
	} {
		if c.file != nil {
			if err := os.WriteFile(path, c.file, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		it := engine.Iterate(e, engine.IterOptions{At: 2, AllVersions: true})
		for i, want := range rows {
			got, _, err := engine.Get(e, want.Key, 2)
			switch more := it.Next(); {
			case i < c.readable && (!more || !bytes.Equal(got, want.Value) || !bytes.Equal(it.Row().Value, want.Value)):
				t.Errorf("%s file: row %d is not read: get %v, iterate %v", c.name, i, err, it.Err())
			case i >= c.readable && (more || !errors.Is(err, engine.ErrCorrupt) || !errors.Is(it.Err(), engine.ErrCorrupt)):
				t.Errorf("%s file: row %d is not reported as corrupt: get %v, iterate %v", c.name, i, err, it.Err())
			}
		}
		it.Close()
	}
}

func openBadger(dir string) (engine.Engine, error) {
	s, err := OpenBadger(dir, badger.SmallConfig(), discard)
	return s.Engine, err
}

func badgerWriter(dir string) (engine.Engine, error) {
	c := badger.DefaultConfig()
	c.MemtableBytes, c.Fixed = 32<<20, true // as in release 0.1.0
	return badger.Open(dir, c, discard)
}

// killedBadger returns a directory with one table and one write-ahead file, which the marker does not describe.
func killedBadger(t *testing.T) string {
	return filetest.Killed(t, func(dir string) (engine.Engine, error) { return badger.Open(dir, badger.SmallConfig(), discard) })
}

func TestBadgerWithSmallerBuffers(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats the suite with other options")
	}
	filetest.SmallerBuffers(t, badgerWriter, map[string]filetest.OpenFunc{"sole copy": openBadger})
}

func TestBadgerDamage(t *testing.T) {
	dir := killedBadger(t)
	f, err := badger.Inspect(dir)
	must(t, err)
	f.Marker.Files, f.Marker.Flushed = f.WAL, f.Flushed
	line, err := json.Marshal(f.Marker)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, badger.MarkerName), badger.SealMarker(line), 0o600))
	must(t, os.Truncate(filepath.Join(dir, f.WAL[0].Name), f.WAL[0].Bytes))
	filetest.Damage(t, dir, openBadger, filetest.ExactRows)
}

// The marker of release 0.1.0 does not reveal that the manifest has lost its end.
func TestBadgerKeepsATableThatTheManifestHasLost(t *testing.T) {
	var lost []byte
	dir := filetest.Copied(t, killedBadger(t), func(name string, data []byte) []byte {
		switch name {
		case "MANIFEST":
			return data[:len(data)-1]
		case "000001.sst":
			lost = data
		}
		return data
	})
	e, err := openBadger(dir)
	must(t, err)
	must(t, e.Close())
	if kept, err := os.ReadFile(filepath.Join(dir, "000001.sst"+unlistedExtension)); err != nil || !bytes.Equal(kept, lost) {
		t.Errorf("%d of the table's %d bytes remain: %v", len(kept), len(lost), err)
	}
}

func TestCloseReportsATableThatBecameCorruptAfterOpen(t *testing.T) {
	dir := killedBadger(t)
	e, err := openBadger(dir)
	must(t, err)
	table, err := os.OpenFile(filepath.Join(dir, "000001.sst"), os.O_WRONLY, 0)
	must(t, err)
	_, err = table.WriteAt([]byte("corrupt"), 100)
	must(t, errors.Join(err, table.Close()))
	if err := e.Close(); !errors.Is(err, engine.ErrCorrupt) {
		t.Errorf("close: %v, want corruption", err)
	}
}
