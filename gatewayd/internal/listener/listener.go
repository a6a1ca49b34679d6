// Package listener serves gRPC and HTTP on one port, with or without TLS, as etcd does.
//
// Without TLS, the first bytes identify the protocol: "PRI" starts the HTTP/2 preface, which only gRPC clients send
// without negotiation. With TLS, a client that offers HTTP/1.1, such as a browser or curl, goes to the HTTP server,
// whichever version is negotiated. A client that offers only HTTP/2 is classified by its first frames (http2.go), so
// that gRPC libraries get gRPC's own transport. The HTTP server relays the gRPC calls that it receives (relay.go).
//
// Each new connection is classified on its own goroutine, so a silent client delays no other client. At most
// arrivalsMax connections wait to be classified. As in etcd, a port that accepts plain connections waits for their
// first bytes without a timeout, because a client may connect long before its first call.
package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const (
	// handshakeMax limits the TLS handshake and the classification that follows it. It is etcd's limit on a port
	// that serves only gRPC.
	handshakeMax = 2 * time.Minute
	// arrivalsMax limits the unclassified connections. Such a connection is closed when this many others have
	// arrived after it.
	arrivalsMax = 10_000
	// holdMax is how long a connection waits for a server that has not started. gRPC clients give up earlier.
	holdMax = 30 * time.Second
	// acceptPause follows a failed accept, such as one for want of file
	// descriptors.
	acceptPause = 50 * time.Millisecond
	// refusalEvery spaces the lines about failed handshakes, which anybody can cause.
	refusalEvery = time.Second
	// tlsRecord is the first byte of a TLS hello.
	tlsRecord = 0x16
)

// Config of a Port.
type Config struct {
	// TLS is the server's side of it; nil is none.
	TLS *tls.Config
	// CAs, unless nil, replaces the client CAs of TLS in each handshake.
	CAs *trust.CAs
	// Record, unless nil, receives the result of each TLS handshake.
	Record func(*tls.Conn, error)
	// Acceptance, unless nil, says whether the port still accepts the certificates of its connections; see withdraw.go.
	Acceptance func(last *trust.Acceptance) *trust.Acceptance
	// Plain accepts connections without TLS, beside those with it if TLS is set.
	Plain bool
	// Log, unless nil, is told why handshakes fail, once in refusalEvery.
	Log *slog.Logger
}

// Port takes connections from a listener and hands each to the GRPC or the HTTP
// line.
type Port struct {
	config   Config
	listener net.Listener
	// GRPC and HTTP are listeners for the two servers. A connection for one that
	// is closed is closed.
	GRPC, HTTP *Line

	standby atomic.Pointer[Line]
	refused atomic.Int64 // when a refusal was last logged, in Unix nanoseconds

	register register

	connected  context.Context // ends with Disconnect
	disconnect context.CancelFunc
}

// New returns a Port; Run serves it.
func New(l net.Listener, c Config) *Port {
	p := &Port{config: c, listener: l, GRPC: newLine(l.Addr()), HTTP: newLine(l.Addr())}
	p.connected, p.disconnect = context.WithCancel(context.Background())
	p.register.conns = make(map[*accepted]struct{})
	if c.TLS != nil {
		p.config.TLS = c.TLS.Clone()
		p.config.TLS.NextProtos = []string{"h2", "http/1.1"}
		p.config.TLS.GetConfigForClient = p.negotiate
	}
	return p
}

// Standby returns a line that receives the HTTP/1 connections until it is closed. The server of that line
// never receives HTTP/2, because a gRPC client sends calls to every endpoint that completes that handshake.
func (p *Port) Standby() *Line {
	line := newLine(p.listener.Addr())
	p.standby.Store(line)
	return line
}

// Run accepts connections until ctx ends, and returns its error, or until the
// listener is closed.
func (p *Port) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var arrivals sync.WaitGroup
	defer arrivals.Wait()
	defer cancel()
	stop := context.AfterFunc(ctx, func() { p.listener.Close() })
	defer stop()
	if p.config.Acceptance != nil {
		arrivals.Go(func() { p.reviewPeriodically(ctx) })
	}
	giveUp := make([]context.CancelFunc, arrivalsMax) // of the latest arrivals
	for i := 0; ; i = (i + 1) % arrivalsMax {
		conn, err := p.listener.Accept()
		switch {
		case ctx.Err() != nil:
			if err == nil {
				conn.Close()
			}
			return ctx.Err()
		case errors.Is(err, net.ErrClosed):
			return err
		case err != nil:
			_ = clock.Sleep(ctx, acceptPause)
			continue
		}
		if giveUp[i] != nil {
			giveUp[i]()
		}
		ctx, done := context.WithCancel(ctx)
		giveUp[i] = done
		arrivals.Go(func() {
			defer done()
			a := &accepted{Conn: conn, register: &p.register, forget: context.AfterFunc(p.connected, func() { conn.Close() })}
			if !p.arrive(ctx, a) {
				a.Close()
			}
		})
	}
}

// Disconnect closes all connections of the port. A gRPC server that stops does not close a connection whose HTTP/2
// handshake is incomplete, but waits for it.
func (p *Port) Disconnect() { p.disconnect() }

// accepted is a connection that Disconnect closes.
type accepted struct {
	net.Conn
	forget    func() bool
	register  *register
	certified *certified // nil without a verified client certificate
}

func (a *accepted) Close() error {
	a.forget()
	a.register.remove(a)
	return a.Conn.Close()
}

// arrive classifies a connection, and reports whether a server has accepted it.
func (p *Port) arrive(ctx context.Context, a *accepted) bool {
	stop := context.AfterFunc(ctx, func() { a.Close() })
	found, line := p.recognize(ctx, a)
	if !stop() || line == nil || a.SetDeadline(time.Time{}) != nil {
		return false
	}
	if secure := tlsConn(found); secure != nil {
		p.enroll(a, secure.ConnectionState(), line)
	}
	ctx, cancel := context.WithTimeout(ctx, holdMax)
	defer cancel()
	standby := p.standby.Load()
	if standby != nil && line == p.HTTP && !NegotiatedHTTP2(found) && standby.hand(ctx, found) {
		return true
	}
	return line.hand(ctx, found)
}

// NegotiatedHTTP2 reports whether a connection of a Line has selected HTTP/2 in a TLS handshake.
func NegotiatedHTTP2(conn net.Conn) bool {
	secure := tlsConn(conn)
	return secure != nil && secure.ConnectionState().NegotiatedProtocol == "h2"
}

func (p *Port) recognize(ctx context.Context, conn net.Conn) (net.Conn, *Line) {
	a := &arrival{Conn: conn}
	if !p.config.Plain {
		return p.handshake(ctx, a)
	}
	a.head = make([]byte, 3)
	if _, err := io.ReadFull(conn, a.head); err != nil {
		return nil, nil
	}
	switch {
	case p.config.TLS != nil && a.head[0] == tlsRecord:
		return p.handshake(ctx, a)
	case string(a.head) == "PRI":
		return a, p.GRPC
	}
	return a, p.HTTP
}

func (p *Port) handshake(ctx context.Context, a *arrival) (net.Conn, *Line) {
	if err := a.SetDeadline(time.Now().Add(handshakeMax)); err != nil {
		return nil, nil
	}
	secure := tls.Server(a, p.config.TLS)
	err := secure.HandshakeContext(ctx)
	if p.config.Record != nil {
		p.config.Record(secure, err)
	}
	if err != nil {
		p.maybeLog(a, err)
		return nil, nil
	}
	switch {
	case !NegotiatedHTTP2(secure):
		return secure, p.HTTP
	case p.HTTP.closed():
		return secure, p.GRPC
	case a.speaksHTTP1 || p.GRPC.closed():
		return secure, p.HTTP
	}
	return p.classifyHTTP2(secure)
}

// maybeLog logs a failed handshake, but not a probe that connects and leaves.
func (p *Port) maybeLog(client net.Conn, err error) {
	if !errors.Is(err, io.EOF) && p.mayLog() {
		p.config.Log.Warn("rejected connection on client endpoint", "peer", client.RemoteAddr().String(), "err", err)
	}
}

// mayLog reports whether the port may log a refusal now. It is true once in refusalEvery.
func (p *Port) mayLog() bool {
	last := p.refused.Load()
	now := time.Now().UnixNano()
	return p.config.Log != nil && time.Duration(now-last).Abs() >= refusalEvery && p.refused.CompareAndSwap(last, now)
}

// arrival is a connection with what was read of it already.
type arrival struct {
	net.Conn
	head        []byte
	speaksHTTP1 bool
}

func (a *arrival) Read(b []byte) (int, error) {
	if len(a.head) == 0 {
		return a.Conn.Read(b)
	}
	n := copy(b, a.head)
	a.head = a.head[n:]
	return n, nil
}

// negotiate returns the configuration of one handshake, with the current CAs. It records whether the client offers
// HTTP/1.1, and selects that protocol while a standby line is open.
func (p *Port) negotiate(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	config := p.config.CAs.Apply(p.config.TLS)
	if a, ok := hello.Conn.(*arrival); ok {
		a.speaksHTTP1 = slices.Contains(hello.SupportedProtos, "http/1.1")
		if standby := p.standby.Load(); a.speaksHTTP1 && standby != nil && !standby.closed() {
			config.NextProtos = []string{"http/1.1"}
		}
	}
	return config, nil
}

// Line is the listener of one server on the port.
type Line struct {
	addr  net.Addr
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func newLine(addr net.Addr) *Line {
	return &Line{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *Line) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. The port itself stays open.
func (l *Line) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr implements net.Listener.
func (l *Line) Addr() net.Addr { return l.addr }

func (l *Line) closed() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

func (l *Line) hand(ctx context.Context, c net.Conn) bool {
	select {
	case l.conns <- c:
		return true
	case <-l.done:
	case <-ctx.Done():
	}
	return false
}
