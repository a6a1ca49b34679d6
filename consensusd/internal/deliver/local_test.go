package deliver

import (
	"testing"

	"go.etcd.io/raft/v3"
)

func TestReturningLocalStoreCountsWithItsPresentPosition(t *testing.T) {
	h := newHub(raft.NewMemoryStorage(), 100)
	h.mu.stores["local"] = &storeProgress{own: true, streams: 1, applied: 90, synced: 80}
	h.enter(&stream{hub: h, name: "local", own: true}, 70)
	got := h.Progress()
	if h.StoreMissing() || got.Applied != 70 {
		t.Errorf("got %+v and missing=%t", got, h.StoreMissing())
	}
}
