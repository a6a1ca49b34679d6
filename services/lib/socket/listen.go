package socket

import (
	"container/list"
	"errors"
	"log/slog"
	"net"
	"syscall"
	"time"
)

const (
	// peerUnacknowledgedMax is TCP_USER_TIMEOUT on connections accepted from other daemons. It is gRPC's
	// default, which gRPC applies to unwrapped TCP connections only. Client connections have no such timeout, as
	// in etcd: it also resets a healthy client that pauses reading.
	peerUnacknowledgedMax = 20 * time.Second
	// acceptRetryInterval is the pause after the process or the system had no resources for a connection.
	acceptRetryInterval = 50 * time.Millisecond
	// warningInterval is the minimum time between two warnings of one listener about refused connections.
	warningInterval = 10 * time.Second
)

// Kind says who connects to a listener. All listeners of one kind in a process share one connection limit.
type Kind int

// The kinds of listeners.
const (
	// Client listeners serve the etcd API and the console.
	Client Kind = iota
	// Peer listeners serve other members and daemons.
	Peer
	// Metrics listeners serve only metrics and health checks.
	Metrics

	kinds = iota
)

// String returns the name of the kind in logs and metrics.
func (k Kind) String() string { return [kinds]string{"client", "peer", "metrics"}[k] }

// Listen opens a Peer listener on host:port or unix:path that logs to the default logger.
func Listen(addr string) (net.Listener, error) { return ListenFor(Peer, addr, slog.Default()) }

// ListenFor opens host:port or unix:path. The listener closes new connections immediately while the connection
// limit of its kind is reached, and logs a warning. Every accepted connection must be closed.
// A socket file that no process listens on is replaced.
func ListenFor(kind Kind, addr string, log *slog.Logger) (net.Listener, error) {
	l, err := listen(split(addr))
	if err != nil {
		return nil, err
	}
	limited := &listener{Listener: l, kind: kind, log: log}
	process.addListener(kind)
	return limited, nil
}

type listener struct {
	net.Listener
	kind   Kind
	log    *slog.Logger
	warned time.Time // guarded by process.mu
	open   int       // guarded by process.mu
}

// OpenConns returns the number of open connections that a listener of this package has accepted, or 0 for another listener.
func OpenConns(l net.Listener) int {
	process.mu.Lock()
	defer process.mu.Unlock()
	if l, ok := l.(*listener); ok {
		return l.open
	}
	return 0
}

// Accept implements net.Listener. It waits out a lack of descriptors or memory, because etcd's TLS listener
// stops permanently at the first error.
func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil && !errors.Is(err, net.ErrClosed) {
			process.noteRefusal(l.kind, err)
		}
		if isShortage(err) {
			time.Sleep(acceptRetryInterval)
			continue
		}
		if err != nil {
			return nil, err
		}
		var unacknowledgedMax time.Duration
		if l.kind == Peer {
			unacknowledgedMax = peerUnacknowledgedMax
		}
		a := &accepted{stream: direct(c, unacknowledgedMax).(stream), listener: l}
		ok, limit, warn := process.admit(a)
		if ok {
			return a, nil
		}
		process.noteRefusal(l.kind, errLimit)
		if warn {
			l.log.Warn("connection limit reached; refusing new connections (the limit follows the limit of open files)",
				"listener", l.kind.String(), "addr", l.Addr().String(), "limit", limit)
		}
		c.Close()
	}
}

// isShortage reports whether accept failed for lack of descriptors or kernel memory.
func isShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) ||
		errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}

// Close implements net.Listener.
func (l *listener) Close() error {
	err := l.Listener.Close()
	if !errors.Is(err, net.ErrClosed) {
		process.removeListener(l.kind)
	}
	return err
}

// stream is a TCP or Unix connection.
type stream interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
}

// accepted is a connection that counts against a limit until it is closed.
type accepted struct {
	stream
	listener *listener
	element  *list.Element // in the pool of the listener's kind
}

// Close implements net.Conn.
func (a *accepted) Close() error {
	process.release(a)
	return a.stream.Close()
}
