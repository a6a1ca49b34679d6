package publish

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/logid"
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

func TestBatchBeyondTheRingStaysAsASummary(t *testing.T) {
	const size = 1 << 20
	ring := NewRing(size, size, &buspb.Batch{At: &logpb.LogID{}})
	revisions := []*buspb.Revision{{Revision: 2, Events: []*buspb.Event{{Key: []byte("b")}}}}
	large := &buspb.Batch{At: &logpb.LogID{Index: 1}, Revision: 2, Revisions: revisions}
	ring.Add(large, 2*size, false)
	ring.Add(&buspb.Batch{PrevIndex: 1, At: &logpb.LogID{Index: 2}}, 0, false)
	batches := ring.after(0).batches
	if len(batches) != 2 {
		t.Fatalf("the ring has %d batches, want 2", len(batches))
	}
	b := batches[0]
	if !b.Pull || b.Revision != 2 || b.Revisions != nil || !bus.MayHold(b.Omitted, []byte("b"), nil) || bus.MayHold(b.Omitted, []byte("c"), nil) {
		t.Errorf("the large batch has become %v", b)
	}
	if large.Pull || len(large.Revisions) != 1 {
		t.Error("the ring has modified a shared batch")
	}
}
