package bus

import (
	"bytes"
	"encoding/base64"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/internal/batchwire"
)

func text(size int) []byte { return bytes.Repeat([]byte("status: Running\n"), size/16+1)[:size] }

func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

// updates returns a batch that puts the values in one key, each with its predecessor as the previous value.
func updates(values ...[]byte) *buspb.Batch {
	b := &buspb.Batch{ClusterId: 1, At: &logpb.LogID{Epoch: 1, Index: 2, Term: 1}, PrevIndex: 1, Revision: int64(len(values))}
	var previous []byte
	for i, v := range values {
		b.Revisions = append(b.Revisions, &buspb.Revision{Revision: int64(i + 1), Events: []*buspb.Event{{Key: []byte("k"), Kv: v, PrevKv: previous}}})
		previous = v
	}
	return b
}

func withBlock(block []byte) *buspb.Batch {
	return &buspb.Batch{Pull: true, Compressed: block, CompressedChecksum: checksum(block)}
}

func TestOnlyLargeCompressibleValuesAreCompressed(t *testing.T) {
	random := noise(8 << 10)
	for name, c := range map[string]struct {
		batch                 *buspb.Batch
		attempted, compressed bool
	}{
		"heartbeat":              {batch: updates()},
		"small":                  {batch: updates(text(600), text(600), text(600))},
		"random, repeated":       {batch: updates(random, random, random)},
		"mostly random":          {batch: updates(random, text(2<<10))},
		"random text":            {batch: updates(base64.StdEncoding.AppendEncode(nil, random)), attempted: true},
		"random text first":      {batch: updates(base64.StdEncoding.AppendEncode(nil, noise(partBytes)), text(2<<20)), attempted: true},
		"text":                   {updates(text(2 << 10)), true, true},
		"mostly text":            {updates(text(20<<10), random), true, true},
		"several parts":          {updates(slices.Repeat([][]byte{text(20 << 10), text(9 << 10)}, 50)...), true, true},
		"above the largest tier": {updates(text(3<<20), text(3<<20)), true, true},
	} {
		got := Compress(c.batch)
		if Compressible(c.batch) != c.attempted || (got != c.batch) != c.compressed {
			t.Errorf("%s: attempted %v, compressed %v", name, Compressible(c.batch), got != c.batch)
		}
		Compress(updates(make([]byte, SizeOf(c.batch)))) // reuses the buffer
		back, err := Decompress(got)
		if err != nil || !proto.Equal(back, c.batch) {
			t.Errorf("%s: the batch has changed: %v", name, err)
		}
	}
}

func TestSenderAndReceiverHaveTheSameLimit(t *testing.T) {
	overhead := proto.Size(updates(text(decompressedBytesMax))) - decompressedBytesMax
	largest := Compress(updates(text(decompressedBytesMax - overhead)))
	_, err := Decompress(largest)
	if err != nil || largest.Compressed == nil {
		t.Errorf("the largest batch is not compressed, or is refused: %v", err)
	}
	above := updates(text(decompressedBytesMax - overhead + 1))
	if Compress(above) != above {
		t.Error("a batch above the limit was compressed")
	}
	data, _ := proto.Marshal(above)
	//lint:ignore SA1019 The last release decodes only S2.
	_, err = Decompress(withBlock(s2.Encode(nil, data)))
	if err == nil {
		t.Error("a batch above the limit was accepted")
	}
}

func TestNoFlippedBitChangesACompressedBatch(t *testing.T) {
	want := updates(text(2<<10), text(3<<10))
	data, _ := proto.Marshal(Compress(want))
	for bit := range 8 * len(data) {
		corrupt := bytes.Clone(data)
		got := &buspb.Batch{}
		corrupt[bit/8] ^= 1 << (bit % 8)
		err := batchwire.Unmarshal(corrupt, got)
		if err == nil {
			got, err = Decompress(got)
		}
		if err == nil && !MustPull(got) && !proto.Equal(got, want) {
			t.Errorf("flipping bit %d gives another batch", bit)
		}
	}
}

// FuzzDecompress gives each block its correct checksum, so that the input reaches the decoders.
func FuzzDecompress(f *testing.F) {
	f.Add(Compress(updates(text(2<<10), text(3<<10))).Compressed)
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0x0f})
	//lint:ignore SA1019 The last release decodes only S2.
	f.Add(s2.Encode(nil, []byte{10<<3 | 2, 9}))
	f.Fuzz(func(t *testing.T, block []byte) {
		b, err := Decompress(withBlock(block))
		if err != nil || len(block) == 0 {
			return
		}
		data, err := s2.Decode(nil, block)
		if err != nil || len(data) > decompressedBytesMax {
			t.Fatalf("a block of %d bytes was accepted: %v", len(data), err)
		}
		want := &buspb.Batch{}
		err = proto.Unmarshal(data, want)
		if err == nil && len(want.Revisions) != len(b.Revisions) {
			t.Fatalf("got %d revisions, want %d", len(b.Revisions), len(want.Revisions))
		}
	})
}

func TestCompressionKeepsEveryField(t *testing.T) {
	want := updates(text(8 << 10))
	m := want.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch {
		case f.IsList(), strings.HasPrefix(string(f.Name()), "compressed"):
		case f.Kind() == protoreflect.MessageKind:
			m.Mutable(f)
		case f.Kind() == protoreflect.BoolKind:
			m.Set(f, protoreflect.ValueOf(true))
		case f.Kind() == protoreflect.Int64Kind:
			m.Set(f, protoreflect.ValueOf(int64(7)))
		default:
			m.Set(f, protoreflect.ValueOf(uint64(7)))
		}
	}
	got, err := Decompress(Compress(want))
	if got == want || !proto.Equal(got, want) {
		t.Errorf("the batch was not compressed, or has lost a field: %v", err)
	}
}
