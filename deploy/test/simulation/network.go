package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"
)

// backlog is how many connections a listener holds before they are accepted.
const backlog = 256

// nearLatency is the travel time of a message on a local network.
const nearLatency = 200 * time.Microsecond

// route is one direction of a connection. opener is the host that has opened the connection.
type route struct{ from, to, opener string }

// linkFault delays or holds back the bytes on the routes that it matches. As with TCP, no byte is lost or reordered.
type linkFault struct {
	matches func(route) bool
	cut     bool
	delay   time.Duration
}

// network connects the hosts in memory. An address is host:port.
type network struct {
	latency time.Duration
	// nearClients replaces latency with nearLatency on the connections of clientHost.
	nearClients bool

	mu         sync.Mutex
	listeners  map[string]*listener
	conns      map[*conn]struct{}
	dialed     int // serves as the port of a connection, by which a gateway tells clients apart
	faults     []*linkFault
	faultEnded chan struct{} // closed and replaced when a fault ends
}

func newNetwork(latency time.Duration) *network {
	return &network{latency: latency, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}, faultEnded: make(chan struct{})}
}

// inject starts a fault, and returns the function that ends it.
func (n *network) inject(f linkFault) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, &f)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.faults = slices.DeleteFunc(n.faults, func(other *linkFault) bool { return other == &f })
		close(n.faultEnded)
		n.faultEnded = make(chan struct{})
		for c := range n.conns {
			c.signal()
		}
	}
}

func (n *network) isCut(r route) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isCutLocked(r)
}

func (n *network) isCutLocked(r route) bool {
	return slices.ContainsFunc(n.faults, func(f *linkFault) bool { return f.cut && f.matches(r) })
}

// delayLocked returns a travel time between half and all of the route's delay.
func (n *network) delayLocked(r route) time.Duration {
	delay := n.latency
	if n.nearClients && r.opener == clientHost {
		delay = nearLatency
	}
	for _, f := range n.faults {
		if f.matches(r) {
			delay += f.delay
		}
	}
	return delay - rand.N(delay/2)
}

// sockets are the connections and listeners of one process. They implement gatewayd.Network.
type sockets struct {
	network *network
	host    string
	closed  bool // guarded by network.mu
}

// Listen implements gatewayd.Network.
func (s *sockets) Listen(addr string) (net.Listener, error) {
	n := s.network
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case s.closed:
		return nil, net.ErrClosed
	case n.listeners[addr] != nil:
		return nil, syscall.EADDRINUSE
	}
	l := &listener{owner: s, addr: address(addr), waiting: make(chan *conn, backlog)}
	n.listeners[addr] = l
	return l, nil
}

// dialOptions make gRPC use these sockets. They also forbid the transparent retry of an open stream, during which gRPC
// holds a mutex while it waits for a connection.
func (s *sockets) dialOptions() []grpc.DialOption {
	commit := func(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, d, c, method, o...)
		if err == nil {
			stream.Context() // disables further retries
		}
		return stream, err
	}
	return []grpc.DialOption{grpc.WithContextDialer(s.dial), grpc.WithChainStreamInterceptor(commit)}
}

// dial connects to a listener. It waits while either direction is cut.
func (s *sockets) dial(ctx context.Context, addr string) (net.Conn, error) {
	n := s.network
	host, _, _ := strings.Cut(addr, ":")
	out, back := route{s.host, host, s.host}, route{host, s.host, s.host}
	n.mu.Lock()
	defer n.mu.Unlock()
	for n.isCutLocked(out) || n.isCutLocked(back) {
		faultEnded := n.faultEnded
		n.mu.Unlock()
		select {
		case <-faultEnded:
		case <-ctx.Done():
		}
		n.mu.Lock()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	l := n.listeners[addr]
	if s.closed || l == nil || len(l.waiting) == backlog {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: address(addr), Err: syscall.ECONNREFUSED}
	}
	n.dialed++
	client, server := n.newConnLocked(s, address(fmt.Sprint(s.host, ":", n.dialed)), back), n.newConnLocked(l.owner, l.addr, out)
	client.peer, server.peer = server, client
	l.waiting <- server
	return client, nil
}

// close does what the operating system does when a process ends.
func (s *sockets) close() {
	n := s.network
	n.mu.Lock()
	defer n.mu.Unlock()
	s.closed = true
	for _, l := range n.listeners {
		if l.owner == s {
			l.closeLocked()
		}
	}
	for c := range n.conns {
		if c.owner == s {
			c.closeLocked()
		}
	}
}

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

type listener struct {
	owner   *sockets
	addr    address
	waiting chan *conn
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	if c, ok := <-l.waiting; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l *listener) Close() error {
	l.owner.network.mu.Lock()
	defer l.owner.network.mu.Unlock()
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	if listeners := l.owner.network.listeners; listeners[string(l.addr)] == l {
		delete(listeners, string(l.addr))
		close(l.waiting)
		for c := range l.waiting {
			c.closeLocked()
		}
	}
}
