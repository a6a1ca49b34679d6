package badger

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// writeFormat1 commits rows as data format 1 did, and returns the content of their value file.
func writeFormat1(t *testing.T, e *Engine, number uint32, rows []engine.Row) (file []byte) {
	t.Helper()
	be := binary.BigEndian
	wb := e.db.NewManagedWriteBatch()
	defer wb.Cancel()
	for _, r := range rows {
		pointer := be.AppendUint64(be.AppendUint32(nil, number), uint64(len(file)))
		pointer = be.AppendUint32(be.AppendUint32(pointer, uint32(len(r.Value))), checksum(r.Key, r.Stamp, r.Value))
		head := be.AppendUint32(be.AppendUint32(nil, uint32(len(r.Key))), uint32(len(r.Value)))
		head = append(be.AppendUint64(head, uint64(r.Stamp)), r.Key...)
		file = append(append(be.AppendUint32(file, crc32.Checksum(head, castagnoli())), head...), r.Value...)
		entry := &badger.Entry{Key: appendRowKey(nil, r.Key), Value: appendValue(nil, kindApart, r.Key, r.Stamp, pointer)}
		if err := wb.SetEntryAt(entry, version(r.Stamp)); err != nil {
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
		{Key: []byte("second key"), Value: bytes.Repeat([]byte("cde"), engine.ValueBytesMax), Stamp: 2},
	}
	e := mustOpen(t, t.TempDir())
	defer e.Close()
	intact, path := writeFormat1(t, e, 0x1f, rows), filepath.Join(e.dir, "0000001f.val")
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
		it := e.Iterate(engine.IterOptions{At: 2, AllVersions: true})
		for i, want := range rows {
			got, _, err := e.Get(want.Key, 2)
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
