package kv

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/version"
)

// A store of an older release would stop at a TXN_V3.
func TestOnlyManyCopiesAtNewMembersNeedATxnV3(t *testing.T) {
	for _, c := range []struct {
		puts        int
		ignoreValue bool
		protocol    uint32
		want        bool
	}{
		{22, true, version.TxnV3, true},
		{21, true, version.TxnV3, false},
		{22, false, version.TxnV3, false},
		{22, true, version.TxnV3 - 1, false},
	} {
		s := New(Config{RequestBytesMax: 1536 << 10}, Deps{Supports: func(protocol uint32) bool { return protocol <= c.protocol }})
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{IgnoreValue: c.ignoreValue}}}
		nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: slices.Repeat([]*pb.RequestOp{put}, c.puts-1)}}}
		if s.needsTxnV3(&pb.TxnRequest{Success: []*pb.RequestOp{put, nested}}) != c.want {
			t.Errorf("%+v: wrong kind", c)
		}
	}
}
