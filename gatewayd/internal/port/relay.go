package port

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"
)

// relayBytes is the buffer size of a relay's connection, in each direction.
const relayBytes = 32 << 10

// Relay makes an HTTP server pass the gRPC calls that it receives to the port's gRPC server. Call it
// before the server serves the HTTP line. It sets the server's ConnContext and ConnState.
//
// The calls travel over an in-memory HTTP/2 connection for each client connection, so the gRPC server
// applies the same flow control and limits as for other clients. grpc.Server.ServeHTTP would buffer
// requests without a limit, and does not support a graceful stop.
func (p *Port) Relay(s *http.Server) {
	var relays sync.Map // from net.Conn to *relay
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		secure, ok := conn.(*tls.Conn)
		if !ok {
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
	next, quiet := s.Handler, log.New(io.Discard, "", 0)
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r, ok := req.Context().Value(relayKey{}).(*relay)
		if !ok || !isGRPC(req) {
			next.ServeHTTP(w, req)
			return
		}
		// A failure becomes status 502, which gRPC clients report as Unavailable.
		proxy := httputil.ReverseProxy{Transport: r, Rewrite: rewrite, ModifyResponse: r.forwardGoAway, ErrorLog: quiet}
		proxy.ServeHTTP(w, req)
	})
}

func rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.Scheme, r.Out.URL.Host = "https", r.In.Host
	if r.Out.Body != nil {
		// ReverseProxy substitutes a body whose Close does not interrupt a Read. A stream that the
		// server has ended would then stay open until the client sends again.
		r.Out.Body = r.In.Body
	}
}

func isGRPC(req *http.Request) bool {
	return req.ProtoMajor == 2 && strings.HasPrefix(req.Header.Get("Content-Type"), "application/grpc")
}

type relayKey struct{}

// relay carries the gRPC calls of one client connection to the gRPC server.
type relay struct {
	client *tls.Conn
	line   *Line

	mu      sync.Mutex
	conn    *http2.ClientConn // nil before the first call
	retired bool              // the gRPC server has asked the client to reconnect
	closed  bool
}

// RoundTrip implements http.RoundTripper.
func (r *relay) RoundTrip(req *http.Request) (*http.Response, error) {
	conn, err := r.connect(req.Context())
	if err != nil {
		return nil, err
	}
	return conn.RoundTrip(req)
}

// connect returns a connection that accepts calls. A connection that got a GOAWAY is replaced, and
// closes itself after its last call.
func (r *relay) connect(ctx context.Context) (*http2.ClientConn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, net.ErrClosed
	}
	if r.conn != nil {
		if r.conn.CanTakeNewRequest() {
			return r.conn, nil
		}
		r.retired = true
	}
	near, far, err := bufferedPipe()
	if err != nil {
		return nil, err
	}
	if !r.line.hand(ctx, relayed{far, r.client}) {
		return nil, net.ErrClosed
	}
	conn, err := (&http2.Transport{StrictMaxConcurrentStreams: true, DisableCompression: true}).NewClientConn(near)
	if err != nil {
		near.Close()
		return nil, err
	}
	r.conn = conn
	return conn, nil
}

// forwardGoAway makes the HTTP server send a GOAWAY to the client if the gRPC server has sent one.
func (r *relay) forwardGoAway(resp *http.Response) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.retired || !r.conn.CanTakeNewRequest() {
		resp.Header.Set("Connection", "close")
	}
	return nil
}

func (r *relay) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	if r.conn != nil {
		r.conn.Close()
	}
}

// bufferedPipe is net.Pipe with buffers: both ends of HTTP/2 write before they read.
func bufferedPipe() (near, far net.Conn, err error) {
	l := bufconn.Listen(relayBytes)
	defer l.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		conn, _ := l.Accept() // it fails only after Dial has failed
		accepted <- conn
	}()
	if near, err = l.Dial(); err != nil {
		return nil, nil, err
	}
	return near, <-accepted, nil
}

// relayed is the gRPC server's end of a relay. It has the addresses of the client's connection.
type relayed struct {
	net.Conn
	client *tls.Conn
}

func (r relayed) LocalAddr() net.Addr  { return r.client.LocalAddr() }
func (r relayed) RemoteAddr() net.Addr { return r.client.RemoteAddr() }
