package batchwire

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
)

func sample(revisions int) (*buspb.Batch, []byte) {
	b := &buspb.Batch{At: &logpb.LogID{Index: 7}, Revision: 9, PrevLeadership: 3, Compressed: []byte("block"), CompressedChecksum: 5}
	for i := range revisions {
		e := &buspb.Event{Key: []byte("key"), Delete: true, Kv: make([]byte, 300), PrevKv: []byte("previous")}
		b.Revisions = append(b.Revisions, &buspb.Revision{Revision: int64(i + 1), Events: []*buspb.Event{e}})
	}
	data, _ := proto.Marshal(b)
	return b, data
}

func TestEveryPrefixDecodesAsWithProto(t *testing.T) {
	b, data := sample(2)
	if b.Revisions[0].ProtoReflect().Descriptor().Fields().Len() != 2 || b.Revisions[0].Events[0].ProtoReflect().Descriptor().Fields().Len() != 4 {
		t.Fatal("Revision or Event has a field that Unmarshal drops")
	}
	for length := range len(data) + 1 {
		got, want := &buspb.Batch{}, &buspb.Batch{}
		err, wantErr := Unmarshal(data[:length], got), proto.Unmarshal(data[:length], want)
		if (err == nil) != (wantErr == nil) || (err == nil && !proto.Equal(got, want)) {
			t.Fatalf("%d bytes: got %v, %v; want %v, %v", length, got, err, want, wantErr)
		}
	}
}

func TestMalformedEventIsAnError(t *testing.T) {
	err := Unmarshal([]byte{byte(tagRevisions), 4, byte(tagEvents), 2, byte(tagKey), 9}, &buspb.Batch{})
	if err == nil {
		t.Error("a truncated key was accepted")
	}
}

func BenchmarkUnmarshal(b *testing.B) {
	_, data := sample(100)
	decoders := map[string]func([]byte, *buspb.Batch) error{
		"batchwire": Unmarshal,
		"proto":     func(data []byte, batch *buspb.Batch) error { return proto.Unmarshal(data, batch) },
	}
	for name, decode := range decoders {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_ = decode(data, &buspb.Batch{}) // the data is valid
			}
		})
	}
}
