package listener

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

// frameHeaderBytes is the size of the header of an HTTP/2 frame (RFC 9113).
const frameHeaderBytes = 9

// Frames follows the HTTP/2 frames that travel in one direction of a connection, without buffering them. The zero value
// expects a frame, as a server sends first.
type Frames struct {
	// Header belongs to the frame that has begun last.
	Header http2.FrameHeader

	next    [frameHeaderBytes]byte
	filled  int  // bytes of next
	left    int  // bytes of the payload
	padded  bool // the next byte is the length of the padding
	padding int
}

// ClientFrames returns Frames that first skip the preface of a client.
func ClientFrames() Frames {
	return Frames{Header: http2.FrameHeader{Type: http2.FrameSettings}, left: len(http2.ClientPreface)}
}

// Follow continues the bytes of the previous call with b. It calls each for every piece of a frame's payload, and at least
// once for a frame. The pieces of a DATA frame have no padding.
func (f *Frames) Follow(b []byte, each func(piece []byte, last bool)) {
	for len(b) > 0 {
		if f.left == 0 {
			n := copy(f.next[f.filled:], b)
			f.filled += n
			b = b[n:]
			if f.filled < frameHeaderBytes {
				return
			}
			f.begin()
		}
		if f.padded && min(f.left, len(b)) > 0 {
			f.padded = false
			f.padding = int(b[0])
			f.left--
			b = b[1:]
		}
		n := min(f.left, len(b))
		piece := b[:max(min(n, f.left-f.padding), 0)]
		f.left -= n
		b = b[n:]
		if len(piece) > 0 || f.left == 0 {
			each(piece, f.left == 0)
		}
	}
}

// begin starts the frame whose header is complete.
func (f *Frames) begin() {
	f.Header = http2.FrameHeader{
		Length: binary.BigEndian.Uint32(f.next[:]) >> 8, Type: http2.FrameType(f.next[3]), Flags: http2.Flags(f.next[4]),
		StreamID: binary.BigEndian.Uint32(f.next[5:]) & streamMax,
	}
	f.filled = 0
	f.left = int(f.Header.Length)
	f.padded = f.Header.Type == http2.FrameData && f.Header.Flags.Has(http2.FlagDataPadded)
	f.padding = 0
}

// Between reports whether the bytes so far end with a whole frame.
func (f *Frames) Between() bool { return f.filled == 0 && f.left == 0 }
