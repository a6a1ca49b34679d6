package watch_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// FuzzCreate: whatever is asked for, twice, is answered, and the hub goes on.
func FuzzCreate(f *testing.F) {
	for _, r := range []*pb.WatchCreateRequest{
		{Key: []byte("a"), WatchId: -1, StartRevision: 3},
		{RangeEnd: []byte{0}, WatchId: 1 << 62, StartRevision: 1, PrevKv: true, Fragment: true, ProgressNotify: true, Filters: []pb.WatchCreateRequest_FilterType{1, 7}},
	} {
		b, err := proto.Marshal(r)
		must(err)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var r pb.WatchCreateRequest
		if proto.Unmarshal(b, &r) != nil {
			return
		}
		w := newWorld(t)
		w.store.write(put("a", "in history"))
		w.lose()
		w.put(put("a", "in the ring"), put("b", ""))
		c := w.client()
		for range 2 {
			for c.create(&r); !c.recv().Created; {
			}
			w.put(put("a", "now"))
			c.progress()
		}
	})
}

func TestMinusOneIsAnID(t *testing.T) {
	w := newWorld(t)
	revision := w.put(put("a", "1"))
	c := w.client()
	c.watch(&pb.WatchCreateRequest{Key: []byte("a"), WatchId: -1, StartRevision: revision})
	if got := c.recv(); got.WatchId != -1 || len(got.Events) != 1 {
		t.Error(got)
	}
}

func TestCompactionIsKnownBeforeItsNews(t *testing.T) {
	w := newWorld(t)
	heard := w.put(put("a", "1"))
	unheard, compact := w.store.write(put("a", "2")), w.store.write(put("a", "3"))
	must(w.hub.Compacted(w.ctx, compact))
	c := w.client()
	for _, from := range []int64{heard, unheard} {
		c.watch(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: from})
		if got := c.recv(); got.CompactRevision != compact {
			t.Errorf("from %d: %v", from, got)
		}
	}
}
