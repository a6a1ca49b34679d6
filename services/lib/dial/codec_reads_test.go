package dial_test

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/grpc/encoding"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/internal/buffers"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

func filled(fill byte, size int) []byte { return bytes.Repeat([]byte{fill}, size) }

// readMessages returns messages with key-values of a size. The results alternate between short and long bodies.
func readMessages(size int) []proto.Message {
	return []proto.Message{
		&storepb.ScanChunk{Kvs: filled('a', size)},
		&storepb.ScanChunk{Kvs: filled('b', size), Keys: 3, Revision: 4, Last: true, More: true, Count: 5, RaftTerm: 6},
		&storepb.ReadResults{RaftTerm: 7, Results: []*storepb.ReadResult{
			{Id: 1, Error: "refused"},
			{Id: 2, Revision: 8, Body: filled('c', size), At: &logpb.LogID{Index: 9}, OverQuota: 10},
			{Id: 3, Body: filled('d', 10)},
			{Id: 4, Body: filled('e', size)},
			{Id: 5, Large: true},
		}},
	}
}

// Releases up to 0.7.0 encode these messages like the default codec.
func TestReadsInteroperateWithTheDefaultCodec(t *testing.T) {
	ours := dial.Codec()
	standard := encoding.GetCodecV2(ours.Name())
	for _, size := range []int{0, 1, 1020, 1 << 10, 1025, 8 << 10, 1 << 20, 9 << 20} {
		for _, codecs := range [][2]encoding.CodecV2{{ours, standard}, {standard, ours}, {ours, ours}} {
			for _, want := range readMessages(size) {
				got := want.ProtoReflect().New().Interface()
				transferInto(t, codecs[0], codecs[1], proto.Clone(want), got)
				if !proto.Equal(got, want) {
					t.Errorf("%T with %d bytes was changed between %T and %T", want, size, codecs[0], codecs[1])
				}
			}
		}
	}
}

func TestReleasedBodyLeavesTheOthersIntact(t *testing.T) {
	const size = 8000
	got := &storepb.ReadResults{}
	transferInto(t, dial.Codec(), dial.Codec(), readMessages(size)[2], got)
	for _, r := range got.Results[:3] {
		buffers.Pool{}.Put(&r.Body)
	}
	if !bytes.Equal(got.Results[3].Body, filled('e', size)) {
		t.Error("the release of other bodies has changed a body")
	}
}

func TestChunkIsReleasedOnlyAfterItsSend(t *testing.T) {
	const size = 8000
	kvs := *buffers.Pool{}.Get(size)
	copy(kvs, filled('a', size))
	sent, err := dial.Codec().Marshal(&storepb.ScanChunk{Kvs: kvs})
	if err != nil || !bytes.HasSuffix(sent.Materialize(), filled('a', size)) {
		t.Fatalf("the queued message lacks the key-values: %v", err)
	}
	sent.Free()
	if kvs[0] == 'a' {
		t.Error("the key-values were not released")
	}
}

func TestBodyIsReleasedOnlyAfterItsEncoding(t *testing.T) {
	const size = 8000
	body := *buffers.Pool{}.Get(size)
	copy(body, filled('a', size))
	other := &storepb.ReadResult{Body: filled('b', size)} // so the message cannot reuse the buffer of body
	sent, err := dial.Codec().Marshal(&storepb.ReadResults{Results: []*storepb.ReadResult{{Body: body}, other}})
	if err != nil || !bytes.Contains(sent.Materialize(), filled('a', size)) {
		t.Fatalf("the queued message lacks the body: %v", err)
	}
	if body[0] == 'a' {
		t.Error("the body was not released")
	}
}

func TestReceiverCanReleaseTheKeyValues(t *testing.T) {
	sent := readMessages(8000)
	chunk, results := &storepb.ScanChunk{}, &storepb.ReadResults{}
	transferInto(t, dial.Codec(), dial.Codec(), sent[1], chunk)
	transferInto(t, dial.Codec(), dial.Codec(), sent[2], results)
	for name, b := range map[string][]byte{"chunk": chunk.Kvs, "body": results.Results[1].Body} {
		first := b[0]
		buffers.Pool{}.Put(new(b))
		if b[0] == first {
			t.Errorf("the pool has ignored the %s", name)
		}
	}
}

// The events of a batch point into its encoding, and gateways keep them.
func TestBatchOutlivesItsFrames(t *testing.T) {
	for _, size := range []int{8 << 10, 40 << 10} { // one frame and several
		want := &buspb.Batch{Revisions: []*buspb.Revision{{Revision: 2, Events: []*buspb.Event{{Key: []byte("k"), Kv: filled('a', size)}}}}}
		got := &buspb.Batch{}
		transferInto(t, dial.Codec(), dial.Codec(), want, got)
		if !proto.Equal(got, want) {
			t.Errorf("a batch with %d bytes was changed", size)
		}
	}
}

// FuzzReads compares the codec with the protobuf library.
func FuzzReads(f *testing.F) {
	for _, m := range readMessages(1100) {
		encoded, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(encoded, uint8(0))
		f.Add(encoded[:len(encoded)-30], uint8(2))
		f.Add(slices.Concat(encoded, encoded), uint8(255))
	}
	f.Add([]byte{0x0a}, uint8(0))
	f.Add([]byte{0x0a, 0x80}, uint8(0))
	f.Fuzz(func(t *testing.T, encoded []byte, frameBytes uint8) {
		for _, got := range readMessages(1)[1:] {
			want := proto.Clone(got)
			wantErr := proto.Unmarshal(encoded, want)
			err := dial.Codec().Unmarshal(framesOf(encoded, 1+int(frameBytes)), got)
			if (err == nil) != (wantErr == nil) || (err == nil && !proto.Equal(got, want)) {
				t.Errorf("decoded %v with the error %v, want %v with %v", got, err, want, wantErr)
			}
		}
	})
}
