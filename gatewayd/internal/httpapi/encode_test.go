package httpapi

import (
	"bytes"
	"runtime"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func listOf(keys, valueBytes int) *etcdserverpb.RangeResponse {
	kv := &mvccpb.KeyValue{Key: []byte("key"), CreateRevision: 2, ModRevision: 3, Version: 2, Value: make([]byte, valueBytes)}
	return &etcdserverpb.RangeResponse{Kvs: slices.Repeat([]*mvccpb.KeyValue{kv}, keys), Count: int64(keys)}
}

func TestPresizedEncodesAsGRPCGatewayDoes(t *testing.T) {
	var marshaler presized
	for i, v := range []any{listOf(0, 0), listOf(1000, 1), listOf(20, 100e3), (*etcdserverpb.PutResponse)(nil), eventChunk(1, []byte("a"))} {
		want, _ := marshaler.JSONPb.Marshal(v)
		got, err := marshaler.Marshal(v)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("message %d: got %.100s, %v, want %.100s", i, got, err, want)
		}
	}
}

func TestEncodingAListLeavesLittleGarbage(t *testing.T) {
	for _, list := range []*etcdserverpb.RangeResponse{listOf(20, 100e3), listOf(1000, 2e3)} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := new(presized).Marshal(list)
		runtime.ReadMemStats(&after)
		factor := float64(after.TotalAlloc-before.TotalAlloc) / float64(proto.Size(list))
		if err != nil || factor > 6 {
			t.Errorf("encoding %d keys allocated %.1f times their size, error %v", list.Count, factor, err)
		}
	}
}
