package read

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
)

// keepingStream keeps the key-values of each chunk without a copy, as a gateway in the same process does.
type keepingStream struct {
	grpc.ServerStreamingServer[storepb.ScanChunk]
	ctx    context.Context
	chunks [][]byte
}

func (s *keepingStream) Context() context.Context { return s.ctx }

func (s *keepingStream) Send(chunk *storepb.ScanChunk) error {
	s.chunks = append(s.chunks, chunk.Kvs)
	return nil
}

// release releases b, and reports whether store.ChunkPool has taken and overwritten it.
func release(b []byte) bool {
	before := bytes.Clone(b)
	store.ChunkPool{}.Put(new(b))
	return !bytes.Equal(b, before)
}

func TestResultsBelongToTheirReceiver(t *testing.T) {
	s, _ := withLargeValues(t)
	random := rand.NewChaCha8([32]byte{})
	for i := range 20 {
		putRandom(s, random, numberedKey(i), 3000)
	}
	s.Checkpoint()
	counter := prometheus.NewCounter(prometheus.CounterOpts{})
	server := NewServer(s.State, 1<<30, nil, Metrics{Ranges: counter, Scans: counter})
	scan := func(r *storepb.ScanRequest) [][]byte {
		stream := &keepingStream{ctx: t.Context()}
		must(t, server.Scan(r, stream))
		return stream.chunks
	}
	for _, target := range []etcdserverpb.RangeRequest_SortTarget{etcdserverpb.RangeRequest_KEY, etcdserverpb.RangeRequest_VALUE} {
		r := &etcdserverpb.RangeRequest{Key: []byte("n"), RangeEnd: []byte("o"), SortTarget: target}
		encoded, err := proto.Marshal(r)
		must(t, err)
		ranged, err := kv.Range(s.At(0), r, kv.Limits{})
		must(t, err)
		want := ranged.AppendBody(nil)
		body := evaluateRequest(t, server, r).Body
		if !bytes.Equal(body, want) || !release(body) {
			t.Errorf("sorted by %v: the body was changed, or does not come from the pool", target)
		}
		pieces := scan(&storepb.ScanRequest{Read: &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: encoded}})
		if !bytes.Equal(slices.Concat(pieces...), want) {
			t.Errorf("sorted by %v: a piece of the body was changed", target)
		}
		ranged.Count = 0 // the last chunk has a field for it
		chunks := scan(&storepb.ScanRequest{Range: encoded, ChunkBytes: 9000})
		if !bytes.Equal(slices.Concat(chunks...), ranged.AppendBody(nil)) || !release(chunks[0]) {
			t.Errorf("sorted by %v: a chunk was changed, or does not come from the pool", target)
		}
	}
}
