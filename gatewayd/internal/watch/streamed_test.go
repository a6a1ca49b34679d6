package watch_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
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

func TestHeadersOfFragmentsThatWereNotRequested(t *testing.T) {
	w, deletes := streamingWorld(t)
	joining := w.clientOf(metadata.AppendToOutgoingContext(w.ctx, rpctypes.MetadataClientAPIVersionKey, "3.7"))
	other := w.client()
	for _, c := range []*client{joining, other} {
		c.watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
	}
	revision := w.store.write(deletes...)
	w.lose()
	// clientv3 keeps the header of the first fragment.
	for c, want := range map[*client]int64{joining: revision, other: revision - 1} {
		r := c.recv()
		for ; r.Fragment; r = c.recv() {
			if r.Header.Revision != want {
				t.Fatalf("a fragment has the header %d, want %d", r.Header.Revision, want)
			}
		}
		if r.Header.Revision != revision || len(r.Events) == streamedKeys {
			t.Errorf("the last fragment has %d events and the header %d, want %d", len(r.Events), r.Header.Revision, revision)
		}
	}
}

// breakingHistory fails after some chunks.
type breakingHistory struct {
	watch.HistoryStream
	left int
	err  error
}

func (h *breakingHistory) Recv() (*storepb.HistoryChunk, error) {
	h.left--
	if h.left < 0 {
		return nil, h.err
	}
	return h.HistoryStream.Recv()
}

func TestStoreFailsWithinAStreamedRevision(t *testing.T) {
	const all = streamedKeys
	for name, c := range map[string]struct {
		// chunks returns how many chunks the sender's read with that number receives before err.
		chunks func(read int) int
		err    error
		ends   bool
	}{
		"one store dies":            {chunks: func(read int) int { return 8 + read*all }, err: rpctypes.ErrGRPCStopped},
		"each read gets further":    {chunks: func(read int) int { return read }, err: rpctypes.ErrGRPCStopped},
		"no read gets further":      {chunks: func(int) int { return 8 }, err: rpctypes.ErrGRPCStopped, ends: true},
		"the revision is compacted": {chunks: func(read int) int { return 8 + read*all }, err: rpctypes.ErrGRPCCompacted, ends: true},
	} {
		t.Run(name, func(t *testing.T) {
			read := -2 // the cohort reads once before the stream's sender
			w, deletes := streamingWorld(t, func(cfg *watch.Config, d *watch.Deps) {
				cfg.HistoryRetry = time.Millisecond
				history := d.History
				d.History = func(ctx context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
					stream, err := history(ctx, r)
					read++
					if read >= 0 && err == nil {
						stream = &breakingHistory{HistoryStream: stream, left: c.chunks(read), err: c.err}
					}
					return stream, err
				}
			})
			client := w.client()
			client.watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
			revision := w.store.write(deletes...)
			w.lose()
			var got []seen
			for more := true; more; {
				r, err := client.stream.Recv()
				if c.ends && status.Code(err) == codes.Unavailable && len(got) > 0 {
					return
				}
				if err != nil || (c.ends && !r.Fragment) {
					t.Fatalf("after %d events: %d more, and the error %v", len(got), len(r.GetEvents()), err)
				}
				got, more = append(got, eventsOf(r)...), r.Fragment
			}
			requireSeen(t, got, w.store.expect("k", "l", revision, false, false, true))
		})
	}
}
