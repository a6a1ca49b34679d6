package listener

// frameHeaderBytes is the size of the header of an HTTP/2 frame (RFC 9113).
const frameHeaderBytes = 9

// frames finds the boundaries of the HTTP/2 frames that a server writes.
type frames struct {
	header [frameHeaderBytes]byte
	filled int // bytes of header
	left   int // bytes of the payload
}

// follow continues the bytes of the previous call with b, and reports whether a GOAWAY has begun.
func (f *frames) follow(b []byte) (goAway bool) {
	for len(b) > f.left {
		b = b[f.left:]
		f.left = 0
		n := copy(f.header[f.filled:], b)
		f.filled, b = f.filled+n, b[n:]
		if f.filled == frameHeaderBytes {
			f.filled, f.left = 0, int(f.header[0])<<16|int(f.header[1])<<8|int(f.header[2])
			goAway = goAway || f.header[3] == frameGoAway
		}
	}
	f.left -= len(b)
	return goAway
}

// between reports whether the bytes so far end with a whole frame.
func (f *frames) between() bool { return f.filled == 0 && f.left == 0 }
