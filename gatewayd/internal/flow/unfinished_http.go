package flow

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// headerBytesFree is the size up to which the headers of a request in flight are not counted.
	headerBytesFree = 16 << 10
	// fieldBytes is the memory of a decoded header field without its text.
	fieldBytes = 40
	// http1Factor is the memory of an HTTP/1 header with the shortest lines, relative to its text.
	http1Factor = 24
	// spareBytesMax limits what a body counts for the spare room of its buffer, which grows by doubling.
	spareBytesMax = 256 << 10
	// frameBytesMax is the largest HTTP/2 frame. net/http allocates a frame's buffer before the frame arrives.
	frameBytesMax = 16 << 10
)

// ServeHTTP runs s on l like s.Serve. It limits the headers of requests, and counts them on connections that come from
// Budget.Listener. The handlers must count the bodies that they buffer with NewBody.
func ServeHTTP(s *http.Server, l net.Listener) error {
	next, onState := s.Handler, s.ConnState
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		bytes := headerBytes(r.Header) + int64(len(r.RequestURI)+len(r.Host))
		if bytes > headerBytesFree {
			defer Hold(r.Context(), 2*bytes)() // a call to the gRPC server copies them
		}
		next.ServeHTTP(w, r)
	})
	s.ConnState = func(conn net.Conn, state http.ConnState) {
		c := intakeOf(conn)
		if c != nil && !listener.NegotiatedHTTP2(conn) {
			c.inHeader.Store(state == http.StateNew || state == http.StateIdle)
			c.add(-c.headerBytes.Swap(0))
		}
		if onState != nil {
			onState(conn, state)
		}
	}
	if s.HTTP2 == nil {
		s.HTTP2 = new(http.HTTP2Config)
	}
	s.HTTP2.MaxReadFrameSize = frameBytesMax
	s.MaxHeaderBytes = HeaderBytesMax
	listener.AcceptWrapped(s)
	return s.Serve(wrapping{l, paceStreams})
}

func headerBytes(header map[string][]string) (bytes int64) {
	for name, values := range header {
		bytes += int64(len(name)) + fieldBytes
		for _, value := range values {
			bytes += int64(len(value)) + fieldBytes
		}
	}
	return bytes
}

// Hold counts memory against the connection of the request ctx until the caller calls release.
func Hold(ctx context.Context, bytes int64) (release func()) {
	c := intakeOf(listener.ConnOf(ctx).NetConn())
	c.add(bytes)
	return func() { c.add(-bytes) }
}

// Body counts the JSON messages that a handler reads, until the body ends. It counts the largest message, because a
// decoder never shrinks its buffer. Release may be called concurrently with the other methods.
type Body struct {
	io.ReadCloser
	bytesMax int64

	mu      sync.Mutex
	intake  *intake // nil after Release
	message int64   // bytes that have been read of the current message
	opening int64   // openingBytes until the first message is complete
	counted int64   // for messages
}

// NewBody returns a Body that reads messages of up to bytesMax from r, for the request ctx. The caller must release it.
func NewBody(ctx context.Context, r io.ReadCloser, bytesMax int64) *Body {
	b := &Body{ReadCloser: r, intake: intakeOf(listener.ConnOf(ctx).NetConn()), bytesMax: bytesMax, opening: openingBytes}
	b.intake.add(b.opening)
	return b
}

// Read implements io.Reader. It counts the bytes that have arrived, and some spare room.
func (b *Body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		b.Release() // admission limits complete requests
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.message = min(b.message+int64(n), b.bytesMax)
	growth := max(b.message+min(b.message, spareBytesMax)-b.counted, 0)
	b.counted += growth
	b.intake.add(growth)
	return n, err
}

// NextMessage marks the start of a message.
func (b *Body) NextMessage() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.message > 0 {
		b.intake.add(-b.opening)
		b.opening, b.message = 0, 0
	}
}

// Release stops counting b. It is idempotent.
func (b *Body) Release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.intake.add(-b.opening - b.counted)
	b.intake = nil
}
