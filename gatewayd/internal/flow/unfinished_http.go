package flow

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// lineBytes is the memory of a line of an HTTP/1 header without its text.
const lineBytes = 128

// ServeHTTP runs s on l like s.Serve. It counts the headers of requests on connections that come from
// Unfinished.Listener. The handlers must count the bodies that they buffer with NewBody.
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
		c, ok := listener.Find[*http1Conn](conn)
		if ok {
			c.onState(state)
		}
		if onState != nil {
			onState(conn, state)
		}
	}
	if s.HTTP2 == nil {
		s.HTTP2 = new(http.HTTP2Config)
	}
	s.HTTP2.MaxReadFrameSize = frameBytesMax // net/http allocates a frame's buffer before the frame arrives
	listener.AcceptWrapped(s)
	return s.Serve(wrapping{l, wrapHTTP})
}

func wrapHTTP(conn net.Conn) net.Conn {
	secure, ok := listener.Find[*tls.Conn](conn)
	if ok && secure.ConnectionState().NegotiatedProtocol == "h2" {
		return newHTTP2Conn(conn, http.DefaultMaxHeaderBytes, 0)
	}
	c := &http1Conn{Conn: conn, intake: intakeOf(conn)}
	if ok {
		return secureHTTP1Conn{c, secure}
	}
	return c
}

// Hold counts memory against the connection of the request ctx until the caller calls release.
func Hold(ctx context.Context, bytes int64) (release func()) {
	c := intakeOf(listener.ConnOf(ctx).NetConn())
	c.add(bytes)
	return func() { c.add(-bytes) }
}

// http1Conn counts the header of an HTTP/1 request while the server reads it.
type http1Conn struct {
	net.Conn
	intake *intake

	mu      sync.Mutex
	active  bool // the server has read the header
	counted int64
}

// NetConn implements the contract of listener.Find.
func (c *http1Conn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *http1Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.active {
		held := int64(2*n + lineBytes*bytes.Count(b[:n], []byte("\n")))
		c.counted += held
		c.intake.add(held)
	}
	return n, err
}

func (c *http1Conn) onState(state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.intake.add(-c.counted)
	c.active, c.counted = state != http.StateNew && state != http.StateIdle, 0
}

// secureHTTP1Conn shows net/http the TLS state of an http1Conn, so that the server accepts no HTTP/2 preface on it.
type secureHTTP1Conn struct {
	*http1Conn
	secure *tls.Conn
}

func (c secureHTTP1Conn) NetConn() net.Conn                    { return c.http1Conn }
func (c secureHTTP1Conn) ConnectionState() tls.ConnectionState { return c.secure.ConnectionState() }

// Body counts the JSON messages that a handler reads. It counts the largest message until Release, because a decoder
// never shrinks its buffer. Release may be called concurrently with the other methods.
type Body struct {
	io.ReadCloser
	intake   *intake
	bytesMax int64

	mu              sync.Mutex
	message         int64 // bytes that have been read of the current message
	counted         int64
	ended, released bool
}

// NewBody returns a Body that reads messages of up to bytesMax from r, for the request ctx. The caller must release it.
func NewBody(ctx context.Context, r io.ReadCloser, bytesMax int64) *Body {
	return &Body{ReadCloser: r, intake: intakeOf(listener.ConnOf(ctx).NetConn()), bytesMax: bytesMax}
}

// Read implements io.Reader.
func (b *Body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.released || b.intake == nil {
		return n, err
	}
	b.message = min(b.message+int64(n), b.bytesMax)
	growth := max(jsonFactor*b.message-b.counted, 0)
	b.counted += growth
	b.intake.add(growth)
	if errors.Is(err, io.EOF) && !b.ended {
		b.ended = true
		b.intake.serving.Add(1)
	}
	return n, err
}

// NextMessage marks the start of a message.
func (b *Body) NextMessage() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.message = 0
}

// Release stops counting b. It must be called once.
func (b *Body) Release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.released = true
	b.intake.add(-b.counted)
	if b.ended {
		b.intake.serving.Add(-1)
	}
}
