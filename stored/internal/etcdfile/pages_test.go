package etcdfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestBboltReadsAndChangesThePages(t *testing.T) {
	for name, c := range map[string]struct{ records, keyBytes, valueBytes int }{
		"empty":        {0, 8, 0},
		"empty values": {12_000, 8, 0},
		"longest keys": {30, bbolt.MaxKeySize, 8},
		"large values": {3, 8, 1 << 20},
		// Each leaf has one byte in its last page.
		"three levels": {childrenMax + 1, 8, leafBytes + pageBytes - headerBytes - elementBytes - 8 + 1},
	} {
		t.Run(name, func(t *testing.T) {
			key := func(i int) []byte { return fmt.Appendf(nil, "%0*d", c.keyBytes, i) }
			value := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, c.valueBytes) }
			var file bytes.Buffer
			w := pageWriter{trees: map[string]*tree{}}
			w.reserve("b", int64(c.records), int64(c.keyBytes), int64(c.records*c.valueBytes))
			must(t, w.begin(&file))
			for i := range c.records {
				must(t, w.put("b", key(i), value(i)))
			}
			if must(t, w.finish()); int64(file.Len()) != w.size() {
				t.Fatalf("wrote %d bytes and announced %d", file.Len(), w.size())
			}
			path := filepath.Join(t.TempDir(), "db")
			must(t, os.WriteFile(path, file.Bytes(), 0o600))
			db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
			must(t, err)
			defer db.Close()
			for round := range 3 {
				must(t, db.Update(func(tx *bbolt.Tx) (err error) {
					for fault := range tx.Check() {
						err = errors.Join(err, fault)
					}
					b := tx.Bucket([]byte("b"))
					for i := round; i < c.records; i += 3 {
						if k, v := b.Cursor().Seek(key(i)); !bytes.Equal(k, key(i)) || !bytes.Equal(v, value(i)) {
							return fmt.Errorf("record %d differs", i)
						}
						err = errors.Join(err, b.Delete(key(i)))
					}
					return errors.Join(err, b.Put(key(c.records+round), value(0)))
				}))
			}
		})
	}
}

func TestPagesRefuseUnplannedRecords(t *testing.T) {
	w := pageWriter{trees: map[string]*tree{}}
	w.reserve("b", 1, 1, 1)
	must(t, errors.Join(w.begin(io.Discard), w.put("b", []byte("k"), make([]byte, pageBytes))))
	if w.put("b", []byte("k"), nil) == nil {
		t.Error("a repeated key was accepted")
	}
	if w.finish() == nil {
		t.Error("the file has outgrown its announced size without an error")
	}
}
