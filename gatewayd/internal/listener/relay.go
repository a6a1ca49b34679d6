package listener

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// relayAttemptsMax limits the connections that one call is tried on.
	relayAttemptsMax = 3
	// settleTime delays the response to a refused call; see settleRefused.
	settleTime = time.Millisecond
	// streamBufferBytes is a quarter of the buffer in which httputil copies other responses.
	streamBufferBytes = 8 << 10
	// grpcContentType is the prefix of the content types of gRPC calls.
	grpcContentType = "application/grpc"
)

// Relay makes an HTTP server pass the gRPC calls that it receives to the port's gRPC server. Call it
// before the server serves the HTTP line. It sets the server's ConnContext and ConnState.
// The server also needs AcceptWrapped, because the port has read the first frames of some connections.
//
// The calls travel over an in-memory HTTP/2 connection for each client connection, so the gRPC server
// applies the same flow control and limits as for other clients. grpc.Server.ServeHTTP would buffer
// requests without a limit, and does not support a graceful stop.
func (p *Port) Relay(s *http.Server) {
	var relays sync.Map // from net.Conn to *relay
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		ctx = WithClientAddress(ctx, conn)
		secure := tlsConn(conn)
		if secure == nil {
			return ctx
		}
		r := &relay{client: secure, line: p.GRPC}
		relays.Store(conn, r)
		return context.WithValue(ctx, relayKey{}, r)
	}
	s.ConnState = func(conn net.Conn, state http.ConnState) {
		if state != http.StateClosed && state != http.StateHijacked {
			return
		}
		if r, ok := relays.LoadAndDelete(conn); ok {
			r.(*relay).close()
		}
	}
	window := defaultWindowBytes
	if s.HTTP2 != nil {
		window = cmp.Or(s.HTTP2.MaxReceiveBufferPerStream, window)
	}
	next, quiet := s.Handler, log.New(io.Discard, "", 0)
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r, ok := req.Context().Value(relayKey{}).(*relay)
		if !ok || !isGRPC(req) {
			next.ServeHTTP(w, req)
			return
		}
		// A failure becomes status 502, which gRPC clients report as Unavailable.
		proxy := httputil.ReverseProxy{Transport: r, Rewrite: rewrite, ModifyResponse: r.forwardGoAway, ErrorLog: quiet}
		if req.URL.Path == pb.Watch_Watch_FullMethodName || req.URL.Path == pb.Lease_LeaseKeepAlive_FullMethodName {
			proxy.BufferPool = streamBuffers{}
		}
		if isWatchOfClientv3(req) {
			call := &duplex{ResponseWriter: w, ReadCloser: req.Body, windowBytes: window}
			req.Body = call
			w = call
		}
		proxy.ServeHTTP(w, req)
		if w.Header().Get("Grpc-Status") != "" {
			settleRefused(req)
		}
	})
}

// streamBuffers is the httputil.BufferPool of the streams that are mostly idle. Each holds its buffer for as long as it is open.
type streamBuffers struct{}

func (streamBuffers) Get() []byte { return make([]byte, streamBufferBytes) }
func (streamBuffers) Put([]byte)  {}

// settleRefused lets net/http finish with the request of a call that has ended without a message. net/http closes the whole
// connection if it learns of a read of the body while it writes the end of the stream, and more of the body is unread.
func settleRefused(req *http.Request) {
	req.Body.Close()
	time.Sleep(settleTime)
}

// rewrite addresses a call to the gRPC server, with the client's own headers and body.
func rewrite(r *httputil.ProxyRequest) {
	r.Out.Header = r.In.Header // ReverseProxy has removed the headers of an earlier proxy
	r.Out.URL.Scheme, r.Out.URL.Host = "https", r.In.Host
	if r.Out.Body != nil {
		// ReverseProxy substitutes a body whose Close does not interrupt a Read. A stream that the
		// server has ended would then stay open until the client sends again.
		r.Out.Body = r.In.Body
	}
}

func isGRPC(req *http.Request) bool {
	return req.ProtoMajor == 2 && strings.HasPrefix(req.Header.Get("Content-Type"), grpcContentType)
}

type relayKey struct{}

// relay carries the gRPC calls of one client connection to the gRPC server.
type relay struct {
	client *tls.Conn
	line   *Line

	mu sync.Mutex
	// conns are the connections to the gRPC server. All but the last have got a GOAWAY. They are few,
	// because the client then gets a GOAWAY too.
	conns  []*relayConn
	closed bool
}

// RoundTrip implements http.RoundTripper. Like a gRPC client, it retries a call that a GOAWAY has
// kept from being sent.
func (r *relay) RoundTrip(req *http.Request) (*http.Response, error) {
	for attempt := 1; ; attempt++ {
		conn, err := r.connect(req.Context())
		if err != nil {
			return nil, err
		}
		if req.Body == nil || attempt == relayAttemptsMax {
			return conn.RoundTrip(req)
		}
		out, body := *req, &attemptBody{body: req.Body}
		out.Body = body
		resp, err := conn.RoundTrip(&out)
		if err == nil || conn.usable() || !body.release() {
			return resp, err
		}
	}
}

// attemptBody is the request body of one attempt. It leaves an unread body open for the next attempt.
type attemptBody struct {
	body  io.ReadCloser
	once  sync.Once // the first Read or release sets inUse
	inUse bool
}

func (b *attemptBody) Read(p []byte) (int, error) {
	if b.once.Do(func() { b.inUse = true }); !b.inUse {
		return 0, net.ErrClosed
	}
	return b.body.Read(p)
}

// release reports whether the body is unread. If so, every later Read fails.
func (b *attemptBody) release() bool {
	b.once.Do(func() {})
	return !b.inUse
}

func (b *attemptBody) Close() error {
	if b.release() {
		return nil
	}
	return b.body.Close()
}

// connect returns the relay's connection to the gRPC server. It opens a connection for the first call, and after a GOAWAY.
func (r *relay) connect(ctx context.Context) (*relayConn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, net.ErrClosed
	}
	if n := len(r.conns); n > 0 && r.conns[n-1].usable() {
		return r.conns[n-1], nil
	}
	conn, err := dialRelay(ctx, r.client, r.line)
	if err != nil {
		return nil, err
	}
	r.conns = append(r.conns, conn)
	return conn, nil
}

// forwardGoAway makes the HTTP server send a GOAWAY to the client if the gRPC server has sent one.
func (r *relay) forwardGoAway(resp *http.Response) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.conns[0].usable() {
		resp.Header.Set("Connection", "close")
	}
	return nil
}

func (r *relay) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for _, conn := range r.conns {
		conn.Close() // a connection that got its GOAWAY while idle does not close itself
	}
}
