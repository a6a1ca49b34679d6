package web

import (
	"bytes"
	"testing"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// FuzzBounded: a message within the bound is decoded as without one; of any other, no
// more than the bound is read.
func FuzzBounded(f *testing.F) {
	f.Add([]byte(`{"key":"aw==","value":"dg==","lease":"7"}`), uint16(100))
	f.Add([]byte(`{"key":"aw=="} {"key":`), uint16(14))
	f.Add([]byte(`{"key":"AAAAAAAAAAAAAAAA`), uint16(8))
	f.Fuzz(func(t *testing.T, b []byte, bytesMax uint16) {
		var got, want etcdserverpb.PutRequest
		r := bytes.NewReader(b)
		err := bounded{&runtime.JSONPb{}, int64(bytesMax), int(bytesMax)}.NewDecoder(r).Decode(&got)
		if read := len(b) - r.Len(); read > int(bytesMax) {
			t.Fatalf("read %d bytes of %q, want at most %d", read, b, bytesMax)
		}
		wantErr := (&runtime.JSONPb{}).NewDecoder(bytes.NewReader(b)).Decode(&want)
		if len(b) < int(bytesMax) && (err == nil) != (wantErr == nil) {
			t.Fatalf("%q: %v, want %v", b, err, wantErr)
		}
		if err == nil && !proto.Equal(&got, &want) {
			t.Errorf("decoded %v of %q, want %v", &got, b, &want)
		}
	})
}
