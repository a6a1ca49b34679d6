package dial_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

func payloadOf(size int) *consensuspb.Entry {
	return &consensuspb.Entry{Index: 7, Payload: bytes.Repeat([]byte{byte(size)}, size)}
}

// transfer encodes m, cuts the result into HTTP/2 frames, and decodes those.
func transfer(t testing.TB, from, to encoding.CodecV2, m *consensuspb.Entry) *consensuspb.Entry {
	received := &consensuspb.Entry{}
	transferInto(t, from, to, m, received)
	return received
}

// transferInto is transfer for any message. It overwrites the frames afterwards, because gRPC reuses them.
func transferInto(t testing.TB, from, to encoding.CodecV2, m, received proto.Message) {
	sent, err := from.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	encoded := sent.Materialize()
	sent.Free()
	err = to.Unmarshal(framesOf(encoded, 16<<10), received)
	if err != nil {
		t.Fatal(err)
	}
	clear(encoded)
}

func framesOf(encoded []byte, frameBytes int) (frames mem.BufferSlice) {
	for frame := range slices.Chunk(encoded, frameBytes) {
		frames = append(frames, mem.SliceBuffer(frame))
	}
	return frames
}

// Release 0.1.0 uses the default codec.
func TestCodecInteroperatesWithTheDefaultCodec(t *testing.T) {
	ours := dial.Codec()
	standard := encoding.GetCodecV2(ours.Name())
	for _, size := range []int{0, 100, 1 << 10, 40 << 10, 1 << 20, 5 << 20} {
		m := payloadOf(size)
		sent, received := transfer(t, ours, standard, m), transfer(t, standard, ours, m)
		transfer(t, ours, ours, payloadOf(size+1)) // reuses the buffers
		if !proto.Equal(sent, m) || !proto.Equal(received, m) {
			t.Errorf("a payload of %d bytes was changed", size)
		}
	}
}

func TestCodecBuffersFitTheMessage(t *testing.T) {
	for size := 1100; size < 4<<20; size *= 3 {
		sent, err := dial.Codec().Marshal(payloadOf(size))
		if err != nil {
			t.Fatal(err)
		}
		if b := sent[0].ReadOnlyData(); cap(b) >= 2*len(b) {
			t.Errorf("a message of %d bytes has a buffer of %d", len(b), cap(b))
		}
		sent.Free()
	}
}

func BenchmarkCodec(b *testing.B) {
	for _, size := range []int{4 << 10, 40 << 10} {
		for name, c := range map[string]encoding.CodecV2{"default": encoding.GetCodecV2("proto"), "dial": dial.Codec()} {
			b.Run(fmt.Sprintf("%s/%d", name, size), func(b *testing.B) {
				m := payloadOf(size)
				for b.Loop() {
					transfer(b, c, c, m)
				}
			})
		}
	}
}
