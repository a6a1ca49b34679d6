package dial

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// linkIdleTimeout ends the attempts to connect to a member that nobody calls any more.
const linkIdleTimeout = time.Minute

// link holds the connections to one member, one for each Class.
//
// gRPC races the addresses of a connection and keeps the first that completes its handshake. It also
// closes a connection whose address leaves the list. So gRPC gets slot numbers as addresses, and
// urlOf maps a slot to the URL that is current at that time.
//
// Peers.mu guards the methods that gRPC does not call.
type link struct {
	tls *peerTLS
	log *slog.Logger
	// warnings reports failed TLS handshakes, and failures reports the other failures to connect.
	warnings, failures HandshakeWarnings
	urls               atomic.Pointer[[]string]
	sockets            sync.Map // the keys are the open *linkSocket

	// The slots are firstSlot to firstSlot+slots-1.
	firstSlot, slots int
	// changed is set if a connection may use a URL that the member no longer has.
	changed bool
	conns   map[Class]linkConn
}

type linkConn struct {
	*grpc.ClientConn
	resolver   *manual.Resolver
	stopDialer context.CancelFunc
}

func newLink(secure *peerTLS, log *slog.Logger) *link {
	return &link{tls: secure, log: log, conns: make(map[Class]linkConn)}
}

func (l *link) setURLs(urls []string) {
	old := l.urls.Load()
	if old != nil && slices.Equal(*old, urls) {
		return
	}
	l.urls.Store(new(slices.Clone(urls)))
	l.changed = old != nil
	if len(urls) > l.slots {
		l.slots = len(urls)
		l.publishSlots()
	}
}

// redial closes the sockets and replaces all slots, so that gRPC connects again. A random URL comes
// first: with a fixed rotation, one call for each Class could lead back to the same URL.
func (l *link) redial() {
	count := len(*l.urls.Load())
	if count == 1 && !l.changed {
		return
	}
	l.firstSlot += l.slots + rand.IntN(count)
	l.changed = false
	l.sockets.Range(func(conn, _ any) bool {
		conn.(*linkSocket).Close()
		return true
	})
	l.publishSlots()
}

func (l *link) publishSlots() {
	for _, c := range l.conns {
		c.resolver.UpdateState(l.slotState())
	}
}

func (l *link) slotState() (state resolver.State) {
	for i := range l.slots {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: strconv.Itoa(l.firstSlot + i)})
	}
	return state
}

func (l *link) conn(class Class) (grpc.ClientConnInterface, error) {
	if c, ok := l.conns[class]; ok {
		return c.ClientConn, nil
	}
	r := manual.NewBuilderWithScheme("member")
	r.InitialState(l.slotState())
	ctx, stop := context.WithCancel(context.Background())
	dialer := &slowDialer{ctx: ctx, open: l.connect, openSlowly: greeted(l.connect), warn: l.warn}
	dialSlot := func(ctx context.Context, slot string) (net.Conn, error) { return dialer.dial(ctx, l.urlOf(slot)) }
	conn, err := grpc.NewClient("member:///peer", append(defaultOptions(class),
		grpc.WithResolvers(r), grpc.WithContextDialer(dialSlot), grpc.WithIdleTimeout(linkIdleTimeout))...)
	if err != nil {
		stop()
		return nil, fmt.Errorf("dial %s: %w", *l.urls.Load(), err)
	}
	l.conns[class] = linkConn{conn, r, stop}
	return conn, nil
}

func (l *link) close() error {
	var all []error
	for _, c := range l.conns {
		c.stopDialer()
		all = append(all, c.Close())
	}
	clear(l.conns)
	return errors.Join(all...)
}

// urlOf returns the current URL of a slot.
func (l *link) urlOf(slot string) string {
	i, _ := strconv.Atoi(slot) // slotState has formatted the number
	urls := *l.urls.Load()
	return urls[i%len(urls)]
}

// warn logs a failure to connect to a URL.
func (l *link) warn(peerURL string, err error) {
	l.failures.logFailure(l.log, "connecting to a peer failed; retrying", keytext.HidePassword(peerURL), err)
}

// connect opens a connection to a URL, with TLS if the URL's scheme requires it.
func (l *link) connect(ctx context.Context, peerURL string) (net.Conn, error) {
	u, err := url.Parse(peerURL)
	if err != nil {
		return nil, err
	}
	addr := u.Host
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		addr = "unix:" + u.Host + u.Path
	}
	raw, err := openSocket(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn := &linkSocket{raw, l}
	l.sockets.Store(conn, nil)
	if !requiresTLS(u.String()) {
		return conn, nil
	}
	warn := func(err error) {
		l.warnings.Log(l.log, "TLS handshake with a peer failed; retrying", u.Redacted(), err)
	}
	secure, err := l.handshake(ctx, conn, cmp.Or(u.Hostname(), "localhost"))
	if err != nil {
		warn(err)
		conn.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", u.Redacted(), err)
	}
	return &alertConn{Conn: secure, warn: warn}, nil
}

func (l *link) handshake(ctx context.Context, conn net.Conn, serverName string) (*tls.Conn, error) {
	config, err := l.tls.config()
	if err != nil {
		return nil, err
	}
	config.ServerName, config.NextProtos = cmp.Or(config.ServerName, serverName), []string{"h2"}
	secure := tls.Client(conn, config)
	return secure, secure.HandshakeContext(ctx)
}

// linkSocket is a socket that redial can close. gRPC itself would keep it open for the running streams.
type linkSocket struct {
	net.Conn
	link *link
}

func (s *linkSocket) Close() error {
	s.link.sockets.Delete(s)
	return s.Conn.Close()
}

// alertConn reports an error of the first read. In TLS 1.3 the client's handshake completes before
// the server has verified the client's certificate, so a refusal arrives there.
type alertConn struct {
	net.Conn
	warn func(error) // nil after the first read
}

func (c *alertConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.warn != nil && err != nil {
		c.warn(err)
	}
	c.warn = nil
	return n, err
}
