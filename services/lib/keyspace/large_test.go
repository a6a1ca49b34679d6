package keyspace

import (
	"fmt"
	"testing"
)

func TestPausedCommandIsInvisibleAndStaysWithinTheBudget(t *testing.T) {
	const keys, step = 5000, 100
	key := func(i int) []byte { return fmt.Appendf(nil, "%05d", i) }
	for _, budget := range []int64{1 << 30, 200 * entryBytes} {
		k := New(Config{BudgetBytes: budget})
		k.Filled(0)
		w := k.Begin()
		for i := range keys {
			w.Put(Item{Key: key(i), Create: 2, Mod: 2, Version: 1})
		}
		w.Commit(2)
		k.Committed(2)
		for i := range keys - 1 {
			if i%step == 0 {
				w = k.Begin()
			}
			if w.Delete(key(i), 3); i%step != step-1 {
				continue
			}
			w.Pause(3)
			_, _, got := k.Get(key(i))
			_, _, _, chunked := k.Chunk(nil, nil, 0, 10, nil)
			if c := k.Count(nil, nil, 0); got || chunked || c.To == nil || k.Bytes() > budget {
				t.Fatalf("after %d deletes: get %t, chunk %t, count %+v, %d of %d bytes", i+1, got, chunked, c, k.Bytes(), budget)
			}
		}
		w.Commit(3)
		if c := k.Count(nil, nil, 0); c.N != 1 || c.To != nil || c.Revision != 3 {
			t.Errorf("after the commit: %+v", c)
		}
	}
}

func TestRecentChangesAreBoundedInBytes(t *testing.T) {
	k := New(Config{BudgetBytes: 1 << 20})
	k.Filled(0)
	const last = 200
	for revision := int64(1); revision <= last; revision++ {
		w := k.Begin()
		w.Put(Item{Key: fmt.Appendf(make([]byte, 50_000), "%d", revision), Create: revision, Mod: revision, Version: 1})
		w.Commit(revision)
		k.Committed(revision)
	}
	held := 0
	k.mu.recent.after(0, func(key string, _ int) { held += len(key) })
	if held > recentBytesMin {
		t.Errorf("the recent changes hold %d bytes of keys", held)
	}
	if c := k.Count(nil, nil, last-10); c.N != last-10 {
		t.Errorf("count at a recent revision: %d", c.N)
	}
	if c := k.Count(nil, nil, 10); c.To == nil {
		t.Errorf("count at a forgotten revision: %d", c.N)
	}
}
