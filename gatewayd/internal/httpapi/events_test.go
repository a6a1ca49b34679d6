package httpapi

import (
	"bytes"
	"testing"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

type countingMarshaler struct {
	runtime.JSONPb
	calls int
}

func (c *countingMarshaler) Marshal(v any) ([]byte, error) {
	c.calls++
	return c.JSONPb.Marshal(v)
}

func eventChunk(id int64, value []byte) map[string]any {
	return map[string]any{"result": &etcdserverpb.WatchResponse{WatchId: id, Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{Value: value}}}}}
}

func TestEqualWatchResponsesAreEncodedOnce(t *testing.T) {
	inner := new(countingMarshaler)
	shared := &sharedEvents{Marshaler: inner}
	for range 10 {
		for _, chunk := range []map[string]any{eventChunk(0, []byte("a")), eventChunk(1, []byte("a")), eventChunk(0, []byte("b"))} {
			want, _ := inner.JSONPb.Marshal(chunk)
			if got, err := shared.Marshal(chunk); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("got %s, %v, want %s", got, err, want)
			}
		}
	}
	if inner.calls != 3 {
		t.Errorf("3 different responses were encoded %d times", inner.calls)
	}
}

func TestSharedWatchResponsesAreLimited(t *testing.T) {
	shared := &sharedEvents{Marshaler: new(runtime.JSONPb)}
	for id := range int64(20) {
		if _, err := shared.Marshal(eventChunk(id, make([]byte, id*sharedBytesMax/40))); err != nil {
			t.Fatal(err)
		}
		kept := 0
		for key, encoded := range shared.recent {
			kept += len(key) + len(encoded)
		}
		if kept > sharedBytesMax {
			t.Fatalf("%d bytes are kept", kept)
		}
	}
}
