package codec_test

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/services/store"
)

type putRequest = codec.Request[etcdserverpb.PutRequest, *etcdserverpb.PutRequest]

func split(b []byte, at int) mem.BufferSlice {
	return mem.BufferSlice{mem.SliceBuffer(b[:at]), mem.SliceBuffer(b[at:])}
}

func TestRequestKeepsItsBytes(t *testing.T) {
	want := &etcdserverpb.PutRequest{Key: []byte("k"), Value: bytes.Repeat([]byte("v"), 100), Lease: -7, PrevKv: true}
	raw, err := proto.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	for at := range raw {
		var got putRequest
		buf := bytes.Clone(raw)
		if err := codec.NewCodec().Unmarshal(split(buf, at), &got); err != nil {
			t.Fatal(err)
		}
		clear(buf) // gRPC takes its buffers back
		if !bytes.Equal(got.Raw, raw) || !proto.Equal(got.Message(), want) {
			t.Fatalf("split at %d: %v, %x", at, got.Message(), got.Raw)
		}
	}
}

func TestRequestOutlivesItsOnlyFrame(t *testing.T) {
	want := &etcdserverpb.PutRequest{Key: []byte("k"), Value: bytes.Repeat([]byte("v"), codec.SharedBytesMin)}
	frame, err := proto.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var got putRequest
	err = codec.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(frame)}, &got)
	clear(frame)
	if err != nil || !proto.Equal(got.Message(), want) {
		t.Errorf("the request shares the memory of its frame: %v", err)
	}
}

func TestOnlyASpentResponseIsReleasedAfterItsSend(t *testing.T) {
	want := bytes.Repeat([]byte("v"), 8000)
	for _, spent := range []bool{false, true} {
		part := *store.ChunkPool{}.Get(len(want))
		copy(part, want)
		sent, err := codec.NewCodec().Marshal(&codec.Response{Parts: [][]byte{part}, Spent: spent})
		if err != nil || !bytes.Equal(sent.Materialize(), want) {
			t.Fatalf("spent %t: the queued message lacks its part: %v", spent, err)
		}
		sent.Free()
		if released := !bytes.Equal(part, want); released != spent {
			t.Errorf("spent %t: released %t", spent, released)
		}
	}
}

func TestMalformedRequestIsRefused(t *testing.T) {
	raw, _ := proto.Marshal(&etcdserverpb.PutRequest{Key: []byte("key")})
	var got putRequest
	if err := codec.NewCodec().Unmarshal(split(raw[:len(raw)-1], 1), &got); err == nil {
		t.Fatal("a truncated message was accepted")
	}
}

func TestResponseIsItsPartsInOrder(t *testing.T) {
	head, _ := proto.Marshal(&etcdserverpb.RangeResponse{Header: &etcdserverpb.ResponseHeader{Revision: 7}})
	tail, _ := proto.Marshal(&etcdserverpb.RangeResponse{Count: 9})
	long := bytes.Repeat(tail, 1000)
	for _, r := range []*codec.Response{codec.Join(bytes.Clone(head), tail), codec.Join(bytes.Clone(head), long), {Parts: [][]byte{head, nil, tail}}} {
		out, err := codec.NewCodec().Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		var got etcdserverpb.RangeResponse
		if err := proto.Unmarshal(out.Materialize(), &got); err != nil {
			t.Fatal(err)
		}
		if got.Header.GetRevision() != 7 || got.Count != 9 {
			t.Fatalf("decoded %v", &got)
		}
	}
}

func TestOtherMessagesAreProtobuf(t *testing.T) {
	want := &etcdserverpb.StatusResponse{Version: "3.7.3", Leader: 5}
	out, err := codec.NewCodec().Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var got etcdserverpb.StatusResponse
	if err := codec.NewCodec().Unmarshal(out, &got); err != nil || !proto.Equal(&got, want) {
		t.Fatalf("%v, %v", &got, err)
	}
}
