package kv_test

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// linearizableReads returns one call for each path of a linearizable read.
func linearizableReads(ctx context.Context, c pb.KVClient) map[string]func() (any, error) {
	key := []byte("k")
	get := func(r *pb.RangeRequest) func() (any, error) {
		return func() (any, error) { return c.Range(ctx, r) }
	}
	txn := func(r *pb.TxnRequest) func() (any, error) {
		return func() (any, error) { return c.Txn(ctx, r) }
	}
	ops := func(serializable ...bool) (all []*pb.RequestOp) {
		for _, s := range serializable {
			all = append(all, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, Serializable: s}}})
		}
		return all
	}
	return map[string]func() (any, error){
		"get":                   get(&pb.RangeRequest{Key: key}),
		"list":                  get(&pb.RangeRequest{Key: key, RangeEnd: []byte("l"), Limit: 1, KeysOnly: true}),
		"count":                 get(&pb.RangeRequest{Key: key, CountOnly: true}),
		"get at a revision":     get(&pb.RangeRequest{Key: key, Revision: 1}),
		"txn, middle operation": txn(&pb.TxnRequest{Success: ops(true, false, true), Failure: ops(true)}),
		"txn, failure branch":   txn(&pb.TxnRequest{Success: ops(true), Failure: ops(false)}),
		"stream": func() (any, error) {
			stream, err := c.RangeStream(ctx, &pb.RangeRequest{Key: key})
			if err != nil {
				return nil, err
			}
			return stream.Recv()
		},
	}
}

// The cache has all keys, but is one entry behind the read index. The store calls each result large, so a scan follows a range.
func TestEachLinearizableReadNeedsItsReadIndex(t *testing.T) {
	g := start(t, time.Minute)
	g.index.Leadership = 7
	behind := g.index
	behind.Index--
	floors := make(chan store.Floor, 16)
	g.read = func(_ *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
		ready := g.cache.Stats().Ready
		if ready {
			floors <- floor
		}
		return store.Result{ReadResult: &storepb.ReadResult{Revision: 1, Large: ready}}, nil
	}
	g.scan = func(r *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
		at := logid.ID{Epoch: logid.Epoch(r.Epoch), Index: logid.Index(r.MinIndex), Term: logid.Term(r.MinTerm), Leadership: r.MinLeadership}
		floors <- store.FloorAt(at, r.MinRevision)
		return each(&storepb.ScanChunk{Revision: 1, Last: true})
	}
	g.cache.Reset(bus.Position{At: behind, Revision: 1})
	go g.cache.Run(t.Context())
	g.cache.Await(t.Context(), behind)
	g.edge.Answer(1, 0, nil) // raises the gateway's minimum revision
	reads := linearizableReads(t.Context(), g.raw(t))
	want := store.FloorAt(g.index, 1)
	for name, read := range reads {
		_, err := read()
		if err != nil || len(floors) == 0 {
			t.Errorf("%s: %d requests to a store, error %v", name, len(floors), err)
		}
		for len(floors) > 0 {
			got := <-floors
			if got != want {
				t.Errorf("%s: the store had to reach %+v, want %+v", name, got, want)
			}
		}
	}

	g.mu.Lock()
	g.indexer = rpctypes.ErrGRPCNoLeader
	g.mu.Unlock()
	for name, read := range reads {
		_, err := read()
		if !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			t.Errorf("%s: without a read index, the error is %v", name, err)
		}
	}
}
