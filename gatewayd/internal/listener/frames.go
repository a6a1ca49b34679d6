package listener

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

// frameHeaderBytes is the size of the header of an HTTP/2 frame (RFC 9113).
const frameHeaderBytes = 9

// Frames follows the HTTP/2 frames in one direction of a connection. It buffers no payload.
type Frames struct {
	header [frameHeaderBytes]byte
	filled int // bytes of header
	frame  http2.FrameHeader
	offset int // in the payload
}

// Piece is a part of a frame's payload. The first Piece of a frame is empty if the bytes end after the frame's header.
type Piece struct {
	http2.FrameHeader
	Payload     []byte
	Offset      int // of Payload in the frame's payload
	First, Last bool
}

// Follow calls visit for each piece of a frame in b, which continues the bytes of the previous call.
func (f *Frames) Follow(b []byte, visit func(Piece)) {
	for len(b) > 0 {
		first := f.filled < frameHeaderBytes
		if first {
			n := copy(f.header[f.filled:], b)
			f.filled, b = f.filled+n, b[n:]
			if f.filled < frameHeaderBytes {
				return
			}
			f.frame = http2.FrameHeader{
				Length: binary.BigEndian.Uint32(f.header[:]) >> 8, Type: http2.FrameType(f.header[3]), Flags: http2.Flags(f.header[4]),
				StreamID: binary.BigEndian.Uint32(f.header[5:]) & streamMax,
			}
		}
		n := min(int(f.frame.Length)-f.offset, len(b))
		piece := Piece{FrameHeader: f.frame, Payload: b[:n], Offset: f.offset, First: first, Last: f.offset+n == int(f.frame.Length)}
		f.offset, b = f.offset+n, b[n:]
		if piece.Last {
			f.filled, f.offset = 0, 0
		}
		visit(piece)
	}
}

// between reports whether the bytes so far end with a whole frame.
func (f *Frames) between() bool { return f.filled == 0 }
