package publish

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

func TestRingGrowsOnlyForAFollowerThatIsBehind(t *testing.T) {
	const kept, most = 2, 10 // batches
	ring := NewRing(kept*batchOverheadBytes, most*batchOverheadBytes, &buspb.Batch{At: &logpb.LogID{}})
	last := uint64(0)
	expect := func(added int, want uint64) {
		t.Helper()
		for range added {
			ring.Add(&buspb.Batch{PrevIndex: last, At: &logpb.LogID{Index: last + 1}}, 0, false)
			last++
		}
		if first := logid.Index(last - want); ring.after(first).behind || !ring.after(first-1).behind {
			t.Fatalf("the ring has %d batches at index %d, want %d", len(ring.mu.entries), last, want)
		}
	}
	expect(5, kept)
	received, leave := ring.join(logid.Index(last))
	expect(6, 6)
	expect(6, most)
	received.Store(last - 3)
	expect(1, 4)
	leave()
	expect(1, kept)
}
