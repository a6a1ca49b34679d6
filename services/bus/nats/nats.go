// Package nats implements the bus between processes with core NATS. Delivery is at most once and in order
// for each publisher. The package does not use JetStream, because the stores can resend what is lost.
//
// By default the NATS client hides failures. This package exposes them, so that a bus.Reader can read from
// a store instead:
//
//   - The client reconnects indefinitely.
//   - It pings often enough to detect a dead server within seconds.
//   - It buffers nothing during an outage, because old batches would look current when they arrive.
//   - Every reconnection and every dropped message is reported to the subscribers as bus.ErrLapsed.
package nats

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/internal/batchwire"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// Limits of a connection.
const (
	pingEvery       = 2 * time.Second
	pingsMissedMax  = 2
	reconnectPause  = 100 * time.Millisecond
	reconnectJitter = 50 * time.Millisecond
	connectTimeout  = 2 * time.Second
	flushTimeout    = 2 * time.Second
	// denialLasts is how long publications count as failed after the server has denied one.
	denialLasts = time.Second
	// These limit the messages that the NATS library queues for a subscription, which are still compressed there.
	// The library's callback never blocks, so that queue is usually empty.
	pendingMessagesMax = 65536
	pendingBytesMax    = 64 << 20
)

// Config is what a Bus needs.
type Config struct {
	// URLs of NATS servers, one that answers is enough.
	URLs []string
	// Name of this client in the server's monitoring.
	Name string
	// Subject that everything is published on; default "quartet.bus". Clusters
	// that share a server need not differ in it: each batch names its cluster.
	Subject string
	// TLS towards the servers; nil is none.
	TLS *tls.Config
	// CAs, unless nil, replaces the root CAs of TLS in each handshake.
	CAs *trust.CAs
	// Queue bounds each subscription.
	Queue bus.QueueLimits
	// Log; nil discards.
	Log *slog.Logger
}

// Bus is a bus.Publisher and a bus.Subscriber over one connection.
type Bus struct {
	config  Config
	log     *slog.Logger
	options natsgo.Options
	// conn is replaced, under mu, when the library closes it permanently.
	conn atomic.Pointer[natsgo.Conn]
	// connected follows the library's callbacks. The connection's own state is locked during each attempt to reconnect.
	connected atomic.Bool
	// denial is the server's latest refusal of a permission, or nil.
	denial atomic.Pointer[denial]

	// warning runs warn. connectErr is the error of the latest failed attempt to open a socket.
	warning    *time.Timer
	connectErr atomic.Pointer[error]

	mu struct {
		sync.Mutex
		queues map[*bus.Queue]*natsgo.Subscription
		closed bool
		// lastReport is the latest log message. It keeps a repeated error from flooding the log.
		lastReport string
	}
}

type denial struct {
	err error
	at  time.Time
}

// Connect returns a Bus at once, connected or not: it connects, and connects
// again, in the background until Close.
func Connect(c Config) (*Bus, error) {
	if c.Subject == "" {
		c.Subject = "quartet.bus"
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	b := &Bus{config: c, log: c.Log}
	b.mu.queues = make(map[*bus.Queue]*natsgo.Subscription)
	b.connectErr.Store(new(error))
	b.warning = time.AfterFunc(warnAfter, b.warn)
	o := natsgo.GetDefaultOptions()
	o.Servers = c.URLs
	o.Name = c.Name
	o.TLSConfig, o.Secure = c.TLS, c.TLS != nil
	if c.CAs != nil {
		o.RootCAsCB = func() (*x509.CertPool, error) { return c.CAs.Pool(), nil }
	}
	o.MaxReconnect = -1
	o.RetryOnFailedConnect = true
	o.IgnoreAuthErrorAbort = true // by default the second authentication error closes the client
	o.ReconnectBufSize = -1
	o.ReconnectWait = reconnectPause
	o.ReconnectJitter = reconnectJitter
	o.PingInterval = pingEvery
	o.MaxPingsOut = pingsMissedMax
	o.Timeout = connectTimeout
	o.CustomDialer = dialer{}
	o.FlusherTimeout = flushTimeout
	o.DisconnectedErrCB = func(_ *natsgo.Conn, err error) { b.onConnection(false, "disconnected from NATS; reconnecting", err) }
	o.ReconnectedCB = func(*natsgo.Conn) { b.onConnection(true, "reconnected to NATS", nil) }
	o.ConnectedCB = func(*natsgo.Conn) { b.onConnection(true, "connected to NATS", nil) }
	o.AsyncErrorCB = func(_ *natsgo.Conn, _ *natsgo.Subscription, err error) {
		if errors.Is(err, natsgo.ErrPermissionViolation) {
			b.denial.Store(&denial{err, time.Now()})
		}
		b.onLapse("the NATS client reported an error", err)
	}
	o.ReconnectErrCB = func(_ *natsgo.Conn, err error) { b.connectErr.Store(&err) }
	o.ClosedCB = b.onClosed
	b.options = o
	// Hold the lock, so that onClosed cannot replace the connection before it is stored.
	b.mu.Lock()
	defer b.mu.Unlock()
	conn, err := o.Connect()
	if errors.As(err, new(*url.Error)) { // its text quotes the URL, and may quote a part of the password again
		all := strings.Join(b.config.URLs, ",") // a comma may have split a password
		return nil, fmt.Errorf("connect to NATS at %s: a URL is malformed; check its port, and percent-encode special characters in its password",
			all[strings.LastIndexByte(all, '@')+1:])
	}
	if err != nil {
		return nil, fmt.Errorf("connect to NATS at %s: %w", b.Servers(), err)
	}
	b.conn.Store(conn)
	return b, nil
}

// CheckURLs returns an error if a comma-separated list has a URL that Connect cannot parse. The error quotes no URL.
func CheckURLs(list string) error {
	for server := range strings.SplitSeq(list, ",") {
		server = strings.TrimSpace(server)
		if !strings.Contains(server, "://") {
			server = "nats://" + server
		}
		if _, err := url.Parse(server); err != nil {
			return errors.New("--nats: a URL is malformed; check its port, and percent-encode special characters in its password")
		}
	}
	return nil
}

// onClosed replaces a connection that the library has closed permanently, which it does after any
// server error that it does not know.
func (b *Bus) onClosed(old *natsgo.Conn) {
	b.mu.Lock()
	replace := !b.mu.closed && b.conn.Load() == old
	b.mu.Unlock()
	if !replace {
		return
	}
	b.onConnection(false, "the NATS client closed the connection; reconnecting", old.LastError())
	time.AfterFunc(reconnectPause, b.reconnect)
}

// reconnect opens a new connection and moves all subscriptions to it.
func (b *Bus) reconnect() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.closed {
		return
	}
	conn, err := b.options.Connect()
	if err != nil {
		b.log.Warn("reconnecting to NATS failed; retrying", "err", err)
		time.AfterFunc(connectTimeout, b.reconnect)
		return
	}
	b.conn.Store(conn)
	for q := range b.mu.queues {
		if err := b.subscribeLocked(q); err != nil {
			b.log.Warn("resubscribing to NATS failed; reconnecting", "err", err)
			conn.Close() // calls onClosed
			return
		}
		q.Lapse()
	}
}

type dialer struct{}

func (dialer) Dial(_, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	return socket.Dial(ctx, addr, 0)
}

// Publish implements bus.Publisher. The server's payload limit applies to a batch after its compression. Of a batch that
// exceeds the limit, Publish sends only the position (bus.ToPull).
// It fails at once without a connection. A server denies a publication asynchronously, so later calls return that error.
func (b *Bus) Publish(_ context.Context, batch *buspb.Batch) error {
	conn := b.conn.Load()
	if !conn.IsConnected() {
		return natsgo.ErrConnectionClosed
	}
	data, err := b.encode(bus.Compress(batch), conn.MaxPayload())
	if err != nil {
		return err
	}
	if err := conn.Publish(b.config.Subject, data); err != nil {
		return fmt.Errorf("publish %d bytes: %w", len(data), err)
	}
	d := b.denial.Load()
	if d != nil && time.Since(d.at) < denialLasts {
		return d.err
	}
	return nil
}

func (b *Bus) encode(batch *buspb.Batch, bytesMax int64) ([]byte, error) {
	if int64(bus.SizeOf(batch)) <= bytesMax {
		data, err := proto.Marshal(batch)
		if err != nil || int64(len(data)) <= bytesMax {
			return data, err
		}
	}
	return proto.Marshal(bus.ToPull(batch))
}

// Subscribe implements bus.Subscriber.
func (b *Bus) Subscribe(context.Context) (bus.Subscription, error) {
	var q *bus.Queue
	q = bus.NewQueue(b.config.Queue, func() {
		b.mu.Lock()
		sub := b.mu.queues[q]
		delete(b.mu.queues, q)
		b.mu.Unlock()
		if err := sub.Unsubscribe(); err != nil {
			b.log.Debug("unsubscribing from NATS failed", "err", err)
		}
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.mu.closed && b.conn.Load().IsClosed() {
		b.mu.queues[q] = nil // reconnect subscribes it
		return q, nil
	}
	if err := b.subscribeLocked(q); err != nil {
		return nil, err
	}
	return q, nil
}

func (b *Bus) subscribeLocked(q *bus.Queue) error {
	sub, err := b.conn.Load().Subscribe(b.config.Subject, func(m *natsgo.Msg) { b.hear(q, m.Data) })
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", b.config.Subject, err)
	}
	if err := sub.SetPendingLimits(pendingMessagesMax, pendingBytesMax); err != nil {
		return fmt.Errorf("set the limits of the subscription: %w", err)
	}
	b.mu.queues[q] = sub
	return nil
}

// hear decodes a message and queues its batch, which counts with its decompressed size. A corrupt message is a lapse.
func (b *Bus) hear(q *bus.Queue, data []byte) {
	batch := &buspb.Batch{}
	err := batchwire.Unmarshal(data, batch)
	if err == nil {
		batch, err = bus.Decompress(batch)
	}
	if err != nil {
		b.log.Warn("decoding a change feed message failed; dropping the message", "subject", b.config.Subject, "bytes", len(data), "err", err)
		q.Lapse()
		return
	}
	q.Offer(batch, bus.SizeOf(batch))
}

// onConnection records that the connection was established or lost.
func (b *Bus) onConnection(connected bool, what string, err error) {
	b.connected.Store(connected)
	b.warning.Reset(warnAfter)
	b.onLapse(what, err)
}

// warnAfter is how long NATS may be unreachable without a warning. It outlasts an ordinary restart.
const warnAfter = 5 * time.Second

// warn logs once a minute that no server is connected.
func (b *Bus) warn() {
	if conn := b.conn.Load(); conn != nil && conn.IsReconnecting() {
		b.log.Warn("cannot reach an address; retrying", "addr", b.Servers(), "from", "--nats", "err", cmp.Or(conn.LastError(), *b.connectErr.Load()))
		b.warning.Reset(time.Minute)
	}
}

// onLapse tells every subscription that it may have missed something.
func (b *Bus) onLapse(what string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if report := fmt.Sprint(what, err); report != b.mu.lastReport {
		b.mu.lastReport = report
		b.log.Info(what, "err", err)
	}
	for q := range b.mu.queues {
		q.Lapse()
	}
}

// Connected tells whether a server is connected now.
func (b *Bus) Connected() bool { return b.conn.Load().IsConnected() }

// Unreachable returns Servers while the Bus is connected to none of them, and otherwise "". It never waits.
func (b *Bus) Unreachable() string {
	if b.connected.Load() {
		return ""
	}
	return b.Servers()
}

// Servers returns the configured servers without schemes and credentials, separated by commas.
func (b *Bus) Servers() string {
	var servers []string
	for _, server := range b.config.URLs {
		address := server[strings.LastIndexByte(server, '@')+1:]
		_, rest, hasScheme := strings.Cut(address, "://")
		if hasScheme {
			address = rest
		}
		servers = append(servers, strings.TrimSpace(address))
	}
	return strings.Join(servers, ",")
}

// Close ends the connection and every subscription.
func (b *Bus) Close() {
	b.mu.Lock()
	b.mu.closed = true
	queues := slices.Collect(maps.Keys(b.mu.queues))
	b.mu.Unlock()
	for _, q := range queues {
		q.Close()
	}
	b.conn.Load().Close()
}
