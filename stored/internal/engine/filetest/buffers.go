package filetest

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// SmallerBuffers writes 16 MiB of keys and values through an engine whose memtable holds them all.
// Each of the readers, whose memtables are smaller, must then open what a kill leaves.
func SmallerBuffers(t *testing.T, writer OpenFunc, readers map[string]OpenFunc) {
	// Short rows need more of a memtable than of its write-ahead file.
	const commits, rowsPerCommit, valueBytes = 128, 1024, 120
	row := func(i int) engine.Row {
		key := fmt.Appendf(nil, "%08d", i)
		return engine.Row{Key: key, Value: bytes.Repeat(key, valueBytes/len(key)), Stamp: engine.Stamp(1 + i/rowsPerCommit)}
	}
	dir := t.TempDir()
	e, err := writer(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, e)
	for c := range commits {
		rows := make([]engine.Row, rowsPerCommit)
		for i := range rows {
			rows[i] = row(c*rowsPerCommit + i)
		}
		must(t, e.Write(rows))
	}
	must(t, e.Sync(commits))
	for name, reader := range readers {
		t.Run(name, func(t *testing.T) {
			e, err := reader(Copied(t, dir, func(_ string, data []byte) []byte { return data }))
			if err != nil {
				t.Fatal(err)
			}
			defer mustClose(t, e)
			it := engine.Iterate(e, engine.IterOptions{At: engine.Stamp(e.Synced())})
			defer it.Close()
			n := 0
			for ; it.Next(); n++ {
				if got, want := it.Row(), row(n); !bytes.Equal(got.Key, want.Key) || !bytes.Equal(got.Value, want.Value) {
					t.Fatalf("row %d is %q=%.20q", n, got.Key, got.Value)
				}
			}
			if it.Err() != nil || n != commits*rowsPerCommit {
				t.Errorf("read %d of %d rows: %v", n, commits*rowsPerCommit, it.Err())
			}
		})
	}
}
