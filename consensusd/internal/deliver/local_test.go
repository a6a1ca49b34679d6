package deliver

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3"

	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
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

func TestSecondLocalStoreLeavesNoTrace(t *testing.T) {
	h := newHub(raft.NewMemoryStorage(), 100)
	local := &stream{hub: h, name: "local", own: true}
	second := &stream{hub: h, name: "second", own: true}
	h.enter(local, 10)
	h.enter(second, 10)
	err := errors.Join(h.attach(local, 10), h.attach(second, 10))
	if err != nil {
		t.Fatal(err)
	}
	h.detach(second)
	h.leave(second, nil)
	h.progress(local, logid.ID{Index: 90}, logid.ID{Index: 80})
	got := h.Progress()
	if h.StoreMissing() || got.Synced != 80 || got.OwnSynced != 80 || !got.Departed {
		t.Errorf("got %+v and missing=%t", got, h.StoreMissing())
	}
	emptied := &stream{hub: h, name: local.name, own: true}
	h.enter(emptied, 0)
	h.leave(emptied, errs.ErrLogTruncated)
	if !h.StoreMissing() {
		t.Error("the stale stream of a refused store counts as the local store")
	}
}
