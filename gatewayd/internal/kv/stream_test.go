package kv

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
)

// fixedStore has the same keys at every revision.
type fixedStore struct {
	items []keyspace.Item
	// asked are the scans of streams.
	asked []*storepb.ScanRequest
}

func (s *fixedStore) Get(key []byte) (keyspace.Item, error) {
	i := slices.IndexFunc(s.items, func(it keyspace.Item) bool { return string(it.Key) == string(key) })
	return s.items[i], nil
}

func (s *fixedStore) Ascend(lo, hi []byte, _ int, each func(*keyspace.Item) bool) error {
	for _, it := range s.items {
		if (kv.Span{Lo: string(lo), Hi: string(hi)}).Contains(it.Key) && !each(&it) {
			break
		}
	}
	return nil
}

func (s *fixedStore) Count(lo, hi []byte) (n int64, err error) {
	err = s.Ascend(lo, hi, 0, func(*keyspace.Item) bool {
		n++
		return true
	})
	return n, err
}

func (s *fixedStore) evaluate(encoded []byte) (*kv.Ranged, error) {
	var r pb.RangeRequest
	err := proto.Unmarshal(encoded, &r)
	if err != nil {
		return nil, err
	}
	return kv.Range(s, &r, kv.Limits{})
}

func (s *fixedStore) Read(_ context.Context, read *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
	ranged, err := s.evaluate(read.Body)
	if err != nil {
		return store.Result{}, err
	}
	return store.Result{ReadResult: &storepb.ReadResult{Revision: 5, Body: store.EncodeRange(ranged)}}, nil
}

func (s *fixedStore) Scan(_ context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
	ranged, err := s.evaluate(req.Range)
	if err != nil {
		return err
	}
	last := &storepb.ScanChunk{Last: true, Revision: 5, More: ranged.More, Count: ranged.Count}
	if req.ChunkBytes == pageBytes {
		s.asked = append(s.asked, req)
		last.Revision = 9
	}
	last.Kvs = (*store.ChunkPool{}.Get(ranged.Size()))[:0]
	for i := range ranged.Items {
		last.Kvs = ranged.AppendItem(last.Kvs, &ranged.Items[i])
	}
	return each(last)
}

// A page has 20 of the keys of cachedServer.
const pageBytes = 2200

// cachedServer returns a Server whose cache has the keys k00 to k49 at revision 5.
func cachedServer(t *testing.T) (*Server, *fixedStore) {
	backend := &fixedStore{}
	for i := range 50 {
		it := keyspace.Item{Key: fmt.Appendf(nil, "k%02d", i), Value: []byte(strings.Repeat("v", 100)), Create: 1, Mod: 1, Version: 1}
		backend.items = append(backend.items, it)
	}
	c := cache.New(cache.Config{Bytes: 1 << 20}, cache.Deps{
		Reader: backend, Log: slog.New(slog.DiscardHandler),
		MayRead: func(_ context.Context, _ uint64, key, end []byte) (bool, error) {
			if kv.SpanOf(key, end).Empty() { // the end of a permission is not permitted
				return true, rpctypes.ErrGRPCPermissionDenied
			}
			return true, nil
		},
	})
	c.Reset(bus.Position{Revision: 5})
	go c.Run(t.Context())
	edge := rpc.New(rpc.Config{RequestTimeout: time.Second, ElectionTimeout: time.Second, Metrics: rpc.NewMetrics(nil, false)})
	s := New(Config{RequestBytesMax: pageBytes}, Deps{Edge: edge, Reader: backend, Cache: c})
	for attempt := 0; attempt == 0 || len(backend.asked) > 0; attempt++ {
		backend.asked = nil
		err := s.readChunks(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}, store.Floor{}, func(c *storepb.ScanChunk) error {
			store.ChunkPool{}.Put(new(c.Kvs)) // gRPC may release a chunk before SendMsg returns
			return nil
		})
		if err != nil || attempt == 100 {
			t.Fatalf("streams do not load the cache: %v", err)
		}
		synctest.Wait()
	}
	return s, backend
}

// A stream keeps nothing of the cache between two pages, so a store must continue it if the cache has moved on.
func TestStreamContinuesAtAStoreAfterAnyPage(t *testing.T) {
	requests := []*pb.RangeRequest{
		{Key: []byte("k07")},
		{Key: []byte("k"), RangeEnd: []byte("k19\x00")},
		{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true, Limit: 1},
	}
	for _, limit := range []int64{-1, 0, 3, 10, 19, 20, 21, 40, 50, 51} {
		requests = append(requests, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: limit})
	}
	for _, r := range requests {
		for dropAfter := 1; dropAfter <= 4; dropAfter++ {
			synctest.Test(t, func(t *testing.T) { checkStream(t, r, dropAfter) })
		}
	}
}

// checkStream compares a stream with a range. The cache loses its revision after some chunks.
func checkStream(t *testing.T, r *pb.RangeRequest, dropAfter int) {
	s, backend := cachedServer(t)
	var got []byte
	var chunks int
	err := s.readChunks(t.Context(), r, store.Floor{}, func(c *storepb.ScanChunk) error {
		got = append(got, c.Kvs...)
		if c.Last {
			got = appendRangeEnd(got, c)
		}
		if (c.Last && c.Revision != 5) || (chunks == 0 && len(c.Kvs) > streamFirstKeys*kv.FieldSize(&backend.items[0])) {
			t.Errorf("%v: chunk %d has %d bytes and revision %d", r, chunks, len(c.Kvs), c.Revision)
		}
		chunks++
		if chunks != dropAfter {
			return nil
		}
		return s.Cache.Accept(&buspb.Batch{Revision: 6, CompactRevision: 6, Revisions: []*buspb.Revision{{Revision: 6}}})
	})
	want, _ := kv.Range(backend, r, kv.Limits{})
	if err != nil || string(got) != string(want.AppendBody(nil)) {
		t.Errorf("%v, dropped after chunk %d: the stream differs from the range: %v", r, dropAfter, err)
	}
	if (dropAfter == 1 && len(want.Items) > 20 && len(backend.asked) != 1) || (dropAfter == 4 && len(backend.asked) != 0) {
		t.Errorf("%v, dropped after chunk %d: the store got %d scans", r, dropAfter, len(backend.asked))
	}
	for _, scan := range backend.asked {
		var rest pb.RangeRequest
		err = proto.Unmarshal(scan.Range, &rest)
		if err != nil || rest.Revision != 5 || scan.MinRevision != 5 {
			t.Errorf("%v: the store continues at revision %d, once it has reached %d: %v", r, rest.Revision, scan.MinRevision, err)
		}
	}
}
