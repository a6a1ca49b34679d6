package deliver

import (
	"context"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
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

// call is a Deliver call whose store reports one synced index, and then stays silent until ctx ends.
type call struct {
	consensuspb.Consensus_DeliverServer
	ctx      context.Context
	requests chan *consensuspb.DeliverRequest
}

func newCall(ctx context.Context, start *consensuspb.DeliverStart) call {
	c := call{ctx: ctx, requests: make(chan *consensuspb.DeliverRequest, 2)}
	c.requests <- &consensuspb.DeliverRequest{Start: start}
	return c
}

func (c call) Context() context.Context { return c.ctx }

func (c call) Send(*consensuspb.DeliverResponse) error {
	synced := &consensuspb.DeliverProgress{Synced: position(80)}
	c.requests <- &consensuspb.DeliverRequest{Progress: synced}
	return nil
}

func (c call) Recv() (*consensuspb.DeliverRequest, error) {
	select {
	case r := <-c.requests:
		return r, nil
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

func position(index logid.Index) *logpb.LogID {
	return logid.ID{Epoch: 1, Index: index, Term: 1}.Proto()
}

// visit runs a call until the hub is idle, and then ends the call.
func visit(t *testing.T, h *Hub, start *consensuspb.DeliverStart) {
	ctx, cancel := context.WithCancel(t.Context())
	go func() { _ = h.Serve(newCall(ctx, start), nil) }()
	synctest.Wait()
	cancel()
	synctest.Wait()
}

// Stores on different hosts can have the same name, because the default name is the path of the data directory.
func TestSecondLocalStoreLeavesNoTrace(t *testing.T) {
	seconds := map[string]*consensuspb.DeliverStart{
		"served":                    {Store: "second", Own: true, After: position(10)},
		"ahead of the log":          {Store: "second", Own: true, After: position(500)},
		"refused":                   {Store: "second", Own: true, ClusterId: 12345},
		"preview":                   {Store: "second", Own: true, Preview: true},
		"refused, of the same name": {Store: "local", Own: true, ClusterId: 12345},
	}
	for name, second := range seconds {
		for state, index := range map[string]logid.Index{"attached": 90, "waiting": 110} {
			t.Run(name+"/"+state, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					log := raft.NewMemoryStorage()
					h := newHub(log, 0)
					fill(t, log, h, entries(1, 1, 100, 10))
					local := &consensuspb.DeliverStart{Store: "local", Own: true, After: position(index)}
					go func() {
						for t.Context().Err() == nil {
							_ = h.Serve(newCall(t.Context(), local), nil)
						}
					}()
					synctest.Wait()
					visit(t, h, second)
					fill(t, log, h, entries(1, 101, 120, 10))
					synctest.Wait()
					got := h.Progress()
					if h.StoreMissing() || got.Synced != 80 || got.OwnSynced != 80 || got.Departed != (name == "served") {
						t.Errorf("got %+v and missing=%t", got, h.StoreMissing())
					}
				})
			})
		}
	}
}

func TestStaleStreamOfARefusedStoreDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := raft.NewMemoryStorage()
		h := newHub(log, 0)
		fill(t, log, h, entries(1, 1, 100, 10))
		stale := newCall(t.Context(), &consensuspb.DeliverStart{Store: "local", Own: true, After: position(90)})
		go func() { _ = h.Serve(stale, nil) }()
		synctest.Wait()
		visit(t, h, &consensuspb.DeliverStart{Store: "local", Own: true, ClusterId: 12345})
		got := h.Progress()
		if !h.StoreMissing() || got.OwnSynced != 0 {
			t.Errorf("got %+v and missing=%t", got, h.StoreMissing())
		}
	})
}
