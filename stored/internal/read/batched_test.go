package read

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// Any number of hashes and scans can wait in the middle of their walks.
func TestOnlyAFewWaitingWalksHoldABatch(t *testing.T) {
	const walks, keys, valueBytes = 64, 400, 8 << 10
	s := newRecorded(t, rowstoretest.Memory(t).WithDefaultSizes())
	for i := range keys {
		s.Apply(storetest.Put(fmt.Sprintf("k%03d", i), strings.Repeat("v", valueBytes)))
	}
	must(t, s.Checkpoint())
	liveBytes := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	for round := range 2 { // the second round needs the places of the first
		before := liveBytes()
		var open []engine.Iterator
		for range walks {
			it := s.Rows.Batched(engine.IterOptions{Lower: []byte{row.PrefixKey}, Upper: []byte{row.PrefixKey + 1}, At: s.View().Stamp})
			open = append(open, it)
			for i := range keys / 2 {
				if !it.Next() {
					t.Fatalf("the walk has ended after %d keys: %v", i, it.Err())
				}
			}
		}
		if held := liveBytes() - before; held > walks<<20/2 || held < 2<<20 {
			t.Errorf("round %d: %d walks hold %d KiB", round, walks, held>>10)
		}
		for _, it := range open {
			it.Close()
		}
	}
}
