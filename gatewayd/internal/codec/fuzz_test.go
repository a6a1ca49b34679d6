package codec_test

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
)

// FuzzRequest: any bytes are to a Request what they are to protobuf.
func FuzzRequest(f *testing.F) {
	for _, m := range []proto.Message{
		&etcdserverpb.PutRequest{Key: []byte("k"), Value: []byte("v"), Lease: -7, PrevKv: true},
		&etcdserverpb.RangeRequest{Key: []byte("k"), RangeEnd: []byte{0}, Limit: 5, SortTarget: etcdserverpb.RangeRequest_MOD},
		&etcdserverpb.DeleteRangeRequest{Key: []byte("k"), PrevKv: true},
		&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{
			Key: []byte("k"), StartRevision: 3, Filters: []etcdserverpb.WatchCreateRequest_FilterType{etcdserverpb.WatchCreateRequest_NOPUT},
		}}},
	} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(b[:len(b)-1])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		checkRequest[etcdserverpb.PutRequest](t, b)
		checkRequest[etcdserverpb.RangeRequest](t, b)
		checkRequest[etcdserverpb.DeleteRangeRequest](t, b)
		checkRequest[etcdserverpb.WatchRequest](t, b)
	})
}

func checkRequest[M any, P codec.Message[M]](t *testing.T, b []byte) {
	t.Helper()
	var got codec.Request[M, P]
	want := P(new(M))
	err, wantErr := codec.NewCodec().Unmarshal(split(b, len(b)/2), &got), proto.Unmarshal(b, want)
	if (err == nil) != (wantErr == nil) {
		t.Fatalf("%T of %x: %v, want %v", want, b, err, wantErr)
	}
	if err == nil && (!proto.Equal(got.Message(), want) || !bytes.Equal(got.Raw, b)) {
		t.Errorf("decoded %v of %x, want %v of %x", got.Message(), got.Raw, want, b)
	}
	// What is no Request is protobuf's own.
	plain := P(new(M))
	if err := codec.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(b)}, plain); (err == nil) != (wantErr == nil) || !proto.Equal(plain, want) {
		t.Errorf("decoded %v, %v, want %v, %v", plain, err, want, wantErr)
	}
}
