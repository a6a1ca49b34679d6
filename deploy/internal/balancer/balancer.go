// Package balancer forwards TCP connections to the servers behind a list of host names. It gives clients one
// address for a changing set of gateways.
//
// The balancer keeps no list of servers. It resolves the names and tries the addresses for each new connection, so it
// notices every change immediately and does no work while it is idle. It does not read the forwarded bytes, so TLS
// passes through. A connection stays with its server until one side closes it.
package balancer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/quartet-kv/quartet/services/lib/socket"
)

const (
	// connectionsMax limits the forwarded connections, each of which needs about 80 KiB. Further clients wait in the
	// listener's queue. Package socket applies a lower limit if file descriptors are scarce.
	connectionsMax = 16384
	// drainMax is how long one side of a connection may stay open after the other side has finished sending.
	drainMax = 30 * time.Second
)

// Endpoint names one or more servers.
type Endpoint struct {
	// Host is an IP address or a host name. Every address of the name is a server.
	Host string
	Port uint16
	// Priority is that of an SRV record. The servers with the lowest value are preferred.
	Priority uint16
}

// Config is the configuration of a Balancer.
type Config struct {
	// Listen is the host:port for clients.
	Listen string
	// ConsoleListen is an optional host:port. Its connections go to the same port number at one of the servers.
	ConsoleListen string
	// HealthListen is like ConsoleListen, for the port at which the servers serve /readyz without TLS.
	HealthListen string
	Endpoints    []Endpoint
	// RetryDelay is how long a server that has failed is tried only after all others.
	RetryDelay time.Duration
	// HealthCheck prefers the servers that are ready at the port of HealthListen. Without that port, it calls their gRPC
	// health service without TLS.
	HealthCheck bool
	Log         *slog.Logger
}

// Balancer forwards the connections of its listeners.
type Balancer struct {
	config Config
	routes []*route
	// healthPort is the port of HealthListen, or 0.
	healthPort uint16
	slots      *semaphore.Weighted
	lookup     func(ctx context.Context, network, host string) ([]netip.Addr, error)
	running    sync.WaitGroup

	mu struct {
		sync.Mutex
		failed map[netip.AddrPort]time.Time // the time of each server's latest failure
		logged map[netip.AddrPort]time.Time // the time of the latest warning about each server
		warned time.Time                    // the latest warning that no server is available
	}
}

// route is one listener. Balancer.mu guards turn and current.
type route struct {
	net.Listener
	// side marks the routes of the console and of the health checks. Their connections go to the same port at a server.
	// They stay at one server, because each gateway has its own history for the plots.
	side    bool
	turn    int
	current netip.AddrPort
}

func (r *route) addr() netip.AddrPort { return unmap(r.Addr().(*net.TCPAddr).AddrPort()) }

// New opens the listeners. It fails if an endpoint is the balancer itself.
func New(ctx context.Context, c Config) (*Balancer, error) {
	b := &Balancer{config: c, slots: semaphore.NewWeighted(connectionsMax), lookup: net.DefaultResolver.LookupNetIP}
	b.mu.failed, b.mu.logged = make(map[netip.AddrPort]time.Time), make(map[netip.AddrPort]time.Time)
	err := b.listen(c.Listen, false)
	if err == nil && c.ConsoleListen != "" {
		err = b.listen(c.ConsoleListen, true)
	}
	if err == nil && c.HealthListen != "" {
		err = b.listen(c.HealthListen, true)
	}
	if err == nil && c.HealthListen != "" {
		b.healthPort = b.routes[len(b.routes)-1].addr().Port()
	}
	if err == nil {
		err = b.rejectLoop(ctx)
	}
	if err != nil {
		b.closeListeners()
		return nil, err
	}
	return b, nil
}

func (b *Balancer) listen(addr string, side bool) error {
	if _, err := net.ResolveTCPAddr("tcp", addr); err != nil { // package socket would also accept unix:path
		return fmt.Errorf("listen on %s: %w", addr, err)
	}
	l, err := socket.ListenFor(socket.Client, addr, b.config.Log)
	if err != nil {
		return fmt.Errorf("listen on %s: %w", addr, err)
	}
	b.routes = append(b.routes, &route{Listener: l, side: side})
	return nil
}

func (b *Balancer) closeListeners() {
	for _, r := range b.routes {
		_ = r.Close() // a listener has nothing to flush
	}
}

// Addr returns the address for clients.
func (b *Balancer) Addr() net.Addr { return b.routes[0].Addr() }

// Run forwards connections until ctx ends or a listener fails. It then closes all connections.
func (b *Balancer) Run(ctx context.Context) error {
	defer b.running.Wait()
	g, serving := errgroup.WithContext(ctx)
	context.AfterFunc(serving, b.closeListeners)
	for _, r := range b.routes {
		g.Go(func() error { return b.accept(serving, r) })
	}
	if err := g.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

func (b *Balancer) accept(ctx context.Context, r *route) error {
	for {
		if err := b.slots.Acquire(ctx, 1); err != nil {
			return err
		}
		client, err := r.Accept()
		if err != nil {
			return fmt.Errorf("accept clients on %s: %w", r.Addr(), err)
		}
		b.running.Go(func() {
			defer b.slots.Release(1)
			defer client.Close()
			if server := b.connect(ctx, r); server != nil {
				forward(ctx, client, server)
			}
		})
	}
}

// forward copies both directions until both have ended, one fails or ctx ends. It closes the server's connection.
func forward(ctx context.Context, client, server net.Conn) {
	abort := func() { _, _ = client.Close(), server.Close() }
	defer abort()
	defer context.AfterFunc(ctx, abort)()
	pipe := func(to, from net.Conn) {
		_, err := io.Copy(to, from)
		half, ok := to.(interface{ CloseWrite() error })
		if err != nil || !ok || half.CloseWrite() != nil {
			abort()
			return
		}
		deadline := time.Now().Add(drainMax)
		_, _ = to.SetDeadline(deadline), from.SetDeadline(deadline) // they fail only on closed connections
	}
	var requests sync.WaitGroup
	requests.Go(func() { pipe(server, client) })
	pipe(client, server)
	requests.Wait()
}
