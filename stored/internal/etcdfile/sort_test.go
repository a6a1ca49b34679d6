package etcdfile

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

func TestSorterMergesItsParts(t *testing.T) {
	const n = 5000
	for _, partBytes := range []int{8 << 10, 200 << 10, math.MaxInt} {
		s := &sorter{dir: t.TempDir(), partBytes: partBytes}
		for _, revision := range rand.Perm(n) {
			v := version{int64(revision + 1), make([]byte, 8+revision%50)}
			binary.BigEndian.PutUint64(v.value, uint64(v.revision))
			if err := s.add(v); err != nil {
				t.Fatal(err)
			}
		}
		m, err := s.merge()
		if err != nil {
			t.Fatal(err)
		}
		for want := int64(1); want <= n; want++ {
			if _, early, err := m.take(want - 1); early || err != nil {
				t.Fatalf("revision %d was handed out before it was asked for; %v", want, err)
			}
			v, ok, err := m.take(want)
			if err != nil || !ok || v.revision != want || len(v.value) != 8+int(want-1)%50 || binary.BigEndian.Uint64(v.value) != uint64(want) {
				t.Fatalf("%d parts: version %+v, %t, %v; want revision %d", len(s.ends), v, ok, err, want)
			}
		}
		if _, more, err := m.take(math.MaxInt64); more || err != nil {
			t.Errorf("more than was added, or %v", err)
		}
		if err := s.close(); err != nil {
			t.Error(err)
		}
		if left, err := os.ReadDir(s.dir); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	}
}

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
	if err := e.Commit(engine.Position{Stamp: 2}, rows); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "snapshot.db")
	if err := Write(path, Source{Engine: e, At: 2, Floor: 2, Meta: meta, Proceed: func() error { return nil }}); err != nil {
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
