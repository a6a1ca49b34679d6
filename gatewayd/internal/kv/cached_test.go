package kv_test

import (
	"bytes"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/services/bus"
)

// The cache does not run, so it can get the key only from a response.
func TestSecondGetLeavesItsKeyInTheCache(t *testing.T) {
	want := &mvccpb.KeyValue{Key: []byte("k"), Value: bytes.Repeat([]byte("value"), 1000), CreateRevision: 2, ModRevision: 2, Version: 1}
	g, s := start(t, time.Minute), &recyclingStore{t: t}
	g.read = s.read(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{want}, Count: 1})
	g.cache.Reset(bus.Position{At: g.index, Revision: 2})
	c := g.raw(t)
	for range 3 {
		got, err := c.Range(t.Context(), &pb.RangeRequest{Key: want.Key})
		if len(got.GetKvs()) != 1 || !proto.Equal(got.Kvs[0], want) {
			t.Fatalf("the response differs from that of the store: %v", err)
		}
		s.requireReleased(c)
	}
	stats := g.cache.Stats()
	if stats.Misses != 2 || stats.Hits != 1 {
		t.Errorf("%+v", stats)
	}
}
