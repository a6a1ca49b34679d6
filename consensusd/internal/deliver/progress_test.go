package deliver

import (
	"context"
	"io"
	"testing"

	"go.etcd.io/raft/v3"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// oneReport is the stream of a store that sends its progress once.
type oneReport struct {
	consensuspb.Consensus_DeliverServer
	progress *consensuspb.DeliverProgress
}

func (*oneReport) Context() context.Context { return context.Background() }

func (r *oneReport) Recv() (*consensuspb.DeliverRequest, error) {
	if r.progress == nil {
		return nil, io.EOF
	}
	defer func() { r.progress = nil }()
	return &consensuspb.DeliverRequest{Progress: r.progress}, nil
}

func TestOnlyReportedSyncsAllowATruncation(t *testing.T) {
	h := newHub(raft.NewMemoryStorage(), 100)
	local := &stream{hub: h, name: "local", own: true}
	other := &stream{hub: h, name: "other"}
	report := func(s *stream, applied, synced uint64) error {
		s.grpc = &oneReport{progress: &consensuspb.DeliverProgress{Applied: &logpb.LogID{Index: applied}, Synced: &logpb.LogID{Index: synced}}}
		return s.receive()
	}
	want := func(event string, err error, synced, localSynced logid.Index) {
		t.Helper()
		got := h.Progress()
		if err != nil || got.Synced != synced || got.OwnSynced != localSynced {
			t.Fatalf("%s: got %+v and %v, want %d synced and %d by the local store", event, got, err, synced, localSynced)
		}
	}
	want("another store attaches", h.attach(other, 90), 0, 0)
	want("the local store is unknown", report(other, 200, 200), 0, 0)
	h.enter(local, 50)
	want("the local store attaches", h.attach(local, 50), 0, 0)
	want("the local store syncs a part", report(local, 60, 40), 40, 40)
	want("both stores are ahead of the log", report(local, 200, 200), 100, 200)
	want("the other store returns with less", h.attach(&stream{hub: h, name: other.name}, 30), 30, 200)
	restarted := &stream{hub: h, name: local.name, own: true}
	h.enter(restarted, 20)
	want("the local store returns with less", nil, 20, 0)
	want("the local store reports before it attaches", report(restarted, 25, 25), 20, 25)
}

func TestNodeIsWokenWhenTheLocalStoreHasSyncedASnapshot(t *testing.T) {
	h := newHub(raft.NewMemoryStorage(), 0)
	woken := false
	h.attached = func() { woken = true }
	local := &stream{hub: h, own: true}
	h.enter(local, 0)
	h.Await(50)
	for _, synced := range []logid.Index{49, 50} {
		h.progress(local, logid.ID{Index: 50}, logid.ID{Index: synced})
		if woken != (synced == 50) {
			t.Errorf("synced %d of 50, woken: %t", synced, woken)
		}
	}
}
