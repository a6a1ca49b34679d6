package nats

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
)

func encodedBatch(t testing.TB, revisions int, valueBytes int) []byte {
	b := &buspb.Batch{ClusterId: 1, At: &logpb.LogID{Epoch: 1, Index: 9, Term: 2}, Revision: int64(revisions), History: 5}
	for i := range revisions {
		r := &buspb.Revision{Revision: int64(i + 1)}
		for j := range i % 3 {
			r.Events = append(r.Events, &buspb.Event{
				Key: []byte{'k', byte(i), byte(j)}, Delete: j == 1, Kv: make([]byte, valueBytes), PrevKv: make([]byte, valueBytes+1),
			})
		}
		b.Revisions = append(b.Revisions, r)
	}
	data, err := proto.Marshal(b)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func FuzzDecodeBatch(f *testing.F) {
	data := encodedBatch(f, 5, 2)
	for i := range data {
		f.Add(data[:i+1])
		flipped := append([]byte(nil), data...)
		flipped[i] ^= 0x21
		f.Add(flipped)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got, err := decodeBatch(data)
		want := &buspb.Batch{}
		if wantErr := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, want); wantErr != nil {
			if err == nil {
				t.Fatalf("decoded %v; protobuf fails with %v", got, wantErr)
			}
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		got.ProtoReflect().SetUnknown(nil)
		if got.At != nil {
			got.At.ProtoReflect().SetUnknown(nil)
		}
		if !proto.Equal(got, want) {
			t.Fatalf("decoded %v, want %v", got, want)
		}
	})
}

func TestDecodeBatchKnowsEveryField(t *testing.T) {
	for m, last := range map[proto.Message]int{&buspb.Revision{}: fieldEvents, &buspb.Event{}: fieldPrevKV} {
		if d := m.ProtoReflect().Descriptor(); d.Fields().Len() != last {
			t.Errorf("%s has %d fields; decode.go knows %d", d.Name(), d.Fields().Len(), last)
		}
	}
}

func TestDecodeBatchDoesNotAllocatePerEvent(t *testing.T) {
	data := encodedBatch(t, 300, 300)
	if n := testing.AllocsPerRun(5, func() { _, _ = decodeBatch(data) }); n > 20 {
		t.Errorf("%v allocations for 300 events", n)
	}
}

func BenchmarkDecodeBatch(b *testing.B) {
	data := encodedBatch(b, 300, 300)
	b.Run("protobuf", func(b *testing.B) {
		for b.Loop() {
			_ = proto.Unmarshal(data, &buspb.Batch{})
		}
	})
	b.Run("decodeBatch", func(b *testing.B) {
		for b.Loop() {
			_, _ = decodeBatch(data)
		}
	})
}
