package kv

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
)

// FuzzTxn decodes what a client might send as a transaction, and checks it as the
// handler does. What passes must survive being decoded again, since stores decode
// the same bytes.
func FuzzTxn(f *testing.F) {
	put := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: &etcdserverpb.PutRequest{Key: []byte("k")}}}
	txn := &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{put}}
	for range 3 {
		b, err := proto.Marshal(txn)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		txn = &etcdserverpb.TxnRequest{
			Compare: []*etcdserverpb.Compare{{Key: []byte("a"), RangeEnd: []byte{0}}},
			Failure: []*etcdserverpb.RequestOp{put, {Request: &etcdserverpb.RequestOp_RequestTxn{RequestTxn: txn}}},
		}
	}
	serverCodec := codec.NewCodec()
	f.Fuzz(func(t *testing.T, b []byte) {
		_ = New(Config{}, Deps{}).screenTxn(bytes.Repeat(b, 1+(1<<16)/max(len(b), 1))) // it looks at no less
		var r txnRequest
		if serverCodec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(b)}, &r) != nil {
			return
		}
		if checkTxn(&r.Msg, 128) != nil || checkOverlaps(&r.Msg) != nil {
			return
		}
		kindOfTxn(&r.Msg)
		var again etcdserverpb.TxnRequest
		if err := proto.Unmarshal(r.Raw, &again); err != nil || !proto.Equal(&again, &r.Msg) {
			t.Errorf("decoded differently: %v, %v and %v", err, &again, &r.Msg)
		}
	})
}
