// Package dial connects daemons to each other by address. A daemon uses a Dialer and does not know whether
// the other daemon runs in the same process (package inproc) or across a network (GRPC).
package dial

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// Class separates traffic that must never wait for other traffic: each class
// has a connection of its own.
type Class int

const (
	// Control is for messages that are small and must be prompt.
	Control Class = iota
	// Bulk is for large appends, scans, snapshots and histories.
	Bulk
	// Transfer is for the state transfer to a store.
	Transfer
)

// ErrUnknownAddress is returned by a Dialer that does not serve the address.
var ErrUnknownAddress = errors.New("dial: unknown address")

// errClosed is returned by a GRPC after Close.
var errClosed = errors.New("dial: closed")

// Dialer finds the connection to an address. It never blocks: a connection is
// made when it is first used, and made again when it breaks. Connections are
// shared by all callers and are closed by whoever made the Dialer.
type Dialer interface {
	Dial(addr string, class Class) (grpc.ClientConnInterface, error)
}

// Overlay asks each Dialer in turn and takes the first that knows the address.
func Overlay(dialers ...Dialer) Dialer { return overlay(dialers) }

type overlay []Dialer

func (o overlay) Dial(addr string, class Class) (grpc.ClientConnInterface, error) {
	for _, d := range o {
		conn, err := d.Dial(addr, class)
		if !errors.Is(err, ErrUnknownAddress) {
			return conn, err
		}
	}
	return nil, fmt.Errorf("%w: %s", ErrUnknownAddress, addr)
}

// Limits of an internal connection.
const (
	// MessageBytesMax is the largest message between daemons: the event of the largest
	// request, which has its key and the key-value before and after, in its batch.
	MessageBytesMax = 128 << 20
	// keepaliveTime and keepaliveTimeout find a peer that vanished without
	// closing its connection.
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 3 * time.Second
	// reconnectMax bounds the pause between tries to connect, so that a peer
	// that comes back is found at once.
	reconnectMax = 500 * time.Millisecond
	bufferBytes  = 64 << 10
)

// The HTTP/2 flow-control windows. A window limits the bytes per round trip. The window of a stream also limits the
// memory that a slow receiver holds.
//
// The windows are static. gRPC's estimator would send a ping behind nearly every small message. It also starts
// at 64 KiB, takes eight round trips to reach its limit of 16 MiB, and never shrinks a window.
const (
	// StreamWindowBytes is the window for the responses of one Bulk stream. A gateway can have many scans
	// that wait for slow clients.
	StreamWindowBytes = 4 << 20
	// ConnectionWindowBytes is the window for the responses of one connection. A stream of another Class may use all of it.
	ConnectionWindowBytes = 16 << 20
	// RequestWindowBytes is the window for the requests of a stream and of a connection. The large requests are
	// proposals and appends, whose senders keep at most 32 MiB in flight by default, and less with a small memory
	// budget. gRPC returns a window in quarters, so only three quarters of it are always usable.
	RequestWindowBytes = 48 << 20
)

// streamWindowBytes returns the window for the responses of one stream.
func (c Class) streamWindowBytes() int32 {
	if c == Bulk {
		return StreamWindowBytes
	}
	return ConnectionWindowBytes
}

// userAgent is how a daemon names itself in each call, with its protocol behind it.
const userAgent = "quartet/"

// CheckCaller returns errs.ErrTooOld for a call of a daemon whose build this one does not
// work with.
func CheckCaller(ctx context.Context) error {
	for _, agent := range metadata.ValueFromIncomingContext(ctx, "user-agent") {
		if protocol, ok := strings.CutPrefix(agent, userAgent); ok {
			protocol, _, _ = strings.Cut(protocol, " ")
			n, _ := strconv.ParseUint(protocol, 10, 32) // 0 says nothing
			return version.Check(uint32(n))
		}
	}
	return nil
}

// GRPC dials over the network. The zero value is not usable; see NewGRPC.
type GRPC struct {
	// Log, unless nil, receives a warning if connecting fails or is slow. It must be set before the first Dial.
	Log *slog.Logger

	extra []grpc.DialOption
	// ctx ends with Close.
	ctx    context.Context
	cancel context.CancelFunc

	mu struct {
		sync.Mutex
		conns  map[connKey]*grpc.ClientConn
		closed bool
	}
}

type connKey struct {
	addr  string
	class Class
}

// NewGRPC returns a Dialer over the network; extra options come after its own.
func NewGRPC(extra ...grpc.DialOption) *GRPC {
	g := &GRPC{extra: extra}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.mu.conns = make(map[connKey]*grpc.ClientConn)
	return g
}

// defaultOptions returns the options of a connection between daemons.
func defaultOptions(class Class) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(MessageBytesMax), grpc.MaxCallSendMsgSize(MessageBytesMax), grpc.ForceCodecV2(Codec()),
		),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: reconnectMax},
			MinConnectTimeout: connectMax,
		}),
		grpc.WithReadBufferSize(bufferBytes),
		grpc.WithWriteBufferSize(bufferBytes),
		grpc.WithStaticStreamWindowSize(class.streamWindowBytes()),
		grpc.WithStaticConnWindowSize(ConnectionWindowBytes),
		grpc.WithDisableServiceConfig(),
		grpc.WithNoProxy(),
		grpc.WithUserAgent(userAgent + strconv.Itoa(int(version.Protocol()))),
	}
}

// Dial returns the connection to addr (host:port or unix:path).
func (g *GRPC) Dial(addr string, class Class) (grpc.ClientConnInterface, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.closed {
		return nil, errClosed
	}
	key := connKey{addr, class}
	if conn, ok := g.mu.conns[key]; ok {
		return conn, nil
	}
	target := addr
	if len(addr) < 5 || addr[:5] != "unix:" {
		target = "passthrough:///" + keytext.HidePasswords(addr) // gRPC logs the target, and cannot dial one with a password
	}
	var failures HandshakeWarnings
	warn := func(addr string, err error) {
		if g.Log != nil {
			failures.logFailure(g.Log, "connecting to a daemon failed; retrying", addr, err)
		}
	}
	// gRPC's credentials make the TLS handshake, so a long attempt covers only the lookup and the TCP handshake.
	dialer := &slowDialer{ctx: g.ctx, open: openSocket, openSlowly: openSocket, warn: warn}
	options := append(defaultOptions(class), grpc.WithContextDialer(dialer.dial))
	conn, err := grpc.NewClient(target, append(options, g.extra...)...)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	g.mu.conns[key] = conn
	return conn, nil
}

func openSocket(ctx context.Context, addr string) (net.Conn, error) {
	return socket.Dial(ctx, addr, keepaliveTimeout)
}

// Close closes every connection; Dial fails from then on.
func (g *GRPC) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.closed = true
	g.cancel()
	var all []error
	for key, conn := range g.mu.conns {
		all = append(all, conn.Close())
		delete(g.mu.conns, key)
	}
	return errors.Join(all...)
}
