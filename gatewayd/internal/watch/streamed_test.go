package watch_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	streamedKeys  = 40
	fragmentBytes = 1000 + 512<<10
)

// streamingWorld returns a world whose keys do not fit in a cohort's memory, and the operations that delete them.
func streamingWorld(t *testing.T, options ...option) (*world, []op) {
	limits := func(c *watch.Config, _ *watch.Deps) { c.RevisionBytesMax, c.RequestBytesMax = 1<<20, 1000 }
	w := newWorld(t, append(options, limits)...)
	w.store.chunkEvents = 3
	var deletes []op
	for i := range streamedKeys {
		name := fmt.Sprintf("k%02d", i)
		w.put(put(name, strings.Repeat(name, 20<<10)))
		deletes = append(deletes, del(name))
	}
	return w, deletes
}

func TestRevisionBeyondTheMemoryLimitComesInFragments(t *testing.T) {
	w, deletes := streamingWorld(t)
	start := w.store.current() + 1
	c := w.client()
	c.watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
	c.watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	c.watch(&pb.WatchCreateRequest{Key: []byte("k10"), RangeEnd: []byte("k22"), PrevKv: true})
	w.store.write(put("k10", "before"))
	w.store.write(deletes...)
	last := w.store.write(put("k10", "after"))
	w.lose()

	var got [3][]seen
	var fragments [3]int
	unfinished := int64(-1)
	c.settle(last, func(r *pb.WatchResponse) {
		if unfinished >= 0 && r.WatchId != unfinished {
			t.Fatalf("a response of watch %d came between the fragments of watch %d", r.WatchId, unfinished)
		}
		if unfinished = -1; r.Fragment {
			unfinished = r.WatchId
			fragments[r.WatchId]++
			if size := proto.Size(r); size >= fragmentBytes {
				t.Errorf("a fragment has %d bytes", size)
			}
		}
		got[r.WatchId] = append(got[r.WatchId], eventsOf(r)...)
	})
	requireSeen(t, got[0], w.store.expect("k", "l", start, false, false, true))
	requireSeen(t, got[1], w.store.expect("k", "l", start, false, false, false))
	requireSeen(t, got[2], w.store.expect("k10", "k22", start, false, false, true))
	if fragments[0] < 4 || fragments[1] > 0 || fragments[2] > 0 || unfinished >= 0 {
		t.Errorf("fragments by watch: %v; only the first watch exceeds the limit", fragments)
	}
}

// breakingHistory fails after some chunks.
type breakingHistory struct {
	watch.HistoryStream
	left int
}

func (h *breakingHistory) Recv() (*storepb.HistoryChunk, error) {
	if h.left--; h.left < 0 {
		return nil, rpctypes.ErrGRPCCompacted
	}
	return h.HistoryStream.Recv()
}

func TestFailureWithinAStreamedRevisionEndsTheStream(t *testing.T) {
	reads := 0 // the second read is that of the stream's sender
	w, deletes := streamingWorld(t, func(_ *watch.Config, d *watch.Deps) {
		history := d.History
		d.History = func(ctx context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
			stream, err := history(ctx, r)
			if reads++; reads == 2 && err == nil {
				stream = &breakingHistory{HistoryStream: stream, left: 8}
			}
			return stream, err
		}
	})
	c := w.client()
	c.watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
	w.store.write(deletes...)
	w.lose()
	for received := 0; ; received++ {
		r, err := c.stream.Recv()
		if err == nil && r.Fragment {
			continue
		}
		if status.Code(err) != codes.Unavailable || received == 0 {
			t.Fatalf("after %d fragments: %d events, %v", received, len(r.GetEvents()), err)
		}
		return
	}
}
