package etcdfile

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/format1"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// TestFileIsCompact: the keys' last revisions are in another order than the keys, as they are
// in any store that is used for long, and yet no page is written half full.
func TestFileIsCompact(t *testing.T) {
	const n, valueBytes = 150_000, 200
	e := memory.New()
	var rows []engine.Row
	for i, revision := range rand.Perm(n) {
		it := &keyspace.Item{Key: fmt.Appendf(nil, "key%08d", i), Value: make([]byte, valueBytes), Create: 2, Mod: int64(revision + 2), Version: 2}
		rows = append(rows, engine.Row{Key: row.Key(it.Key), Value: kv.Encode(it), Stamp: 1})
	}
	h, meta := row.History{Stamp: 2}, row.Meta{Revision: n + 2, Compact: n + 2, Keys: n}
	rows = append(rows, engine.Row{Key: row.HistoryKey(meta.Revision), Value: h.Encode(), Stamp: 2})
	if err := e.Write(rows); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "snapshot.db")
	if err := Write(path, Source{Rows: format1.Store{Engine: e}, At: 2, Floor: 2, Meta: meta}); err != nil {
		t.Fatal(err)
	}
	f, err := Open(path, true, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if got, err := f.Info(); err != nil || got.Versions != n+1 || got.Revision != meta.Revision {
		t.Errorf("the file has %+v, %v", got, err)
	}
	err = f.db.View(func(tx *bbolt.Tx) error {
		s := tx.Bucket([]byte(bucketKey)).Stats()
		if s.LeafInuse < s.LeafAlloc*4/5 {
			t.Errorf("%d KB in pages of %d KB", s.LeafInuse>>10, s.LeafAlloc>>10)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestFileHasTheSchemaOfEtcd34(t *testing.T) {
	path := filepath.Join(t.TempDir(), "snapshot.db")
	if err := WriteCurrent(path, 2, func(func(engine.Row) error) error { return nil }); err != nil {
		t.Fatal(err)
	}
	f, err := Open(path, true, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var fields []string
	err = f.each(bucketMeta, func(key, _ []byte) error {
		fields = append(fields, string(key))
		return nil
	})
	if want := "[consistent_index finishedCompactRev scheduledCompactRev]"; err != nil || fmt.Sprint(fields) != want {
		t.Errorf("got the fields %v, %v; want %s", fields, err, want)
	}
}
