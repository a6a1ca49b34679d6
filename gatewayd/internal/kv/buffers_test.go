package kv_test

import (
	"bytes"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

// recyclingStore responds in buffers of store.ChunkPool, which overwrites each buffer at its release.
type recyclingStore struct {
	t *testing.T

	mu      sync.Mutex
	buffers [][]byte
}

func (s *recyclingStore) encode(m proto.Message) []byte {
	encoded := encode(s.t, m)
	b := *store.ChunkPool{}.Get(len(encoded))
	copy(b, encoded)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffers = append(s.buffers, b)
	return b
}

// read returns a fake of Reader.Read with one body. If body is nil, the result needs a scan.
func (s *recyclingStore) read(body proto.Message) func(*storepb.ReadRequest, store.Floor) (store.Result, error) {
	return func(*storepb.ReadRequest, store.Floor) (store.Result, error) {
		result := &storepb.ReadResult{Revision: 2, Large: body == nil}
		if body != nil {
			result.Body = s.encode(body)
		}
		return store.Result{ReadResult: result}, nil
	}
}

// scan returns a fake of Reader.Scan that sends one key in each chunk.
func (s *recyclingStore) scan(kvs []*mvccpb.KeyValue) func(*storepb.ScanRequest, func(*storepb.ScanChunk) error) error {
	return func(_ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
		for i := range kvs {
			err := each(&storepb.ScanChunk{Kvs: s.encode(&pb.RangeResponse{Kvs: kvs[i : i+1]}), Revision: 2, Last: i == len(kvs)-1})
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// requireReleased fails if a buffer still has its key-values. gRPC has released those of the earlier responses on a
// connection when it sends another, so requireReleased first makes a call that the gateway refuses.
func (s *recyclingStore) requireReleased(c pb.KVClient) {
	s.t.Helper()
	_, _ = c.Range(s.t.Context(), &pb.RangeRequest{})
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, b := range s.buffers {
		if bytes.Contains(b, []byte("value")) {
			s.t.Fatalf("buffer %d of %d was not released", i, len(s.buffers))
		}
	}
}

func TestBuffersOfAStoreAreReleasedOnlyAfterTheirSend(t *testing.T) {
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	want := &pb.RangeResponse{}
	for i := range 50 {
		want.Kvs = append(want.Kvs, &mvccpb.KeyValue{Key: fmt.Appendf(nil, "k%02d", i), Value: bytes.Repeat([]byte("value"), 1000)})
	}
	check := func(t *testing.T, got *pb.RangeResponse, err error) {
		t.Helper()
		if err != nil || !proto.Equal(&pb.RangeResponse{Kvs: got.GetKvs()}, want) {
			t.Fatalf("the response differs from that of the store: %v", err)
		}
	}
	for name, body := range map[string]proto.Message{"range": want, "scan": nil} {
		t.Run(name, func(t *testing.T) {
			g, s := start(t, time.Minute), &recyclingStore{t: t}
			g.read, g.scan = s.read(body), s.scan(want.Kvs)
			c := g.raw(t)
			got, err := c.Range(t.Context(), all)
			check(t, got, err)
			s.requireReleased(c)
		})
	}
	t.Run("stream", func(t *testing.T) {
		g, s := start(t, time.Minute), &recyclingStore{t: t}
		g.scan = s.scan(want.Kvs)
		c := g.raw(t)
		chunks, err := receive(t, c, all)
		got := &pb.RangeResponse{}
		for _, chunk := range chunks {
			proto.Merge(got, chunk)
		}
		check(t, got, err)
		s.requireReleased(c)
	})
	t.Run("transaction", func(t *testing.T) { // it leaves its body to the garbage collector
		g, s := start(t, time.Minute), &recyclingStore{t: t}
		g.read = s.read(&pb.TxnResponse{Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: want}}}})
		got, err := g.raw(t).Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: all}}}})
		if len(got.GetResponses()) != 1 {
			t.Fatalf("the transaction has %d responses: %v", len(got.GetResponses()), err)
		}
		check(t, got.Responses[0].GetResponseRange(), err)
	})
}
