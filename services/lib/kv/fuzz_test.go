package kv

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// FuzzParse: what is read of an encoded key-value is what clients read of it.
func FuzzParse(f *testing.F) {
	f.Add(Encode(&keyspace.Item{Key: []byte("k"), Value: []byte("v"), Create: 2, Mod: 3, Version: 1, Lease: 4}))
	f.Fuzz(func(t *testing.T, b []byte) {
		it, err := Parse(b)
		var want mvccpb.KeyValue
		if err != nil || proto.Unmarshal(b, &want) != nil {
			return
		}
		if !bytes.Equal(it.Key, want.Key) || !bytes.Equal(it.Value, want.Value) || it.Create != want.CreateRevision ||
			it.Mod != want.ModRevision || it.Version != want.Version || it.Lease != want.Lease {
			t.Fatalf("%x: %+v, want %v", b, it, &want)
		}
	})
}
