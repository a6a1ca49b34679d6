package dial

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"sync"
	"time"
)

const (
	// connectMax limits one attempt of gRPC to connect. It is short, so that calls to an unreachable daemon fail
	// early, and so that a connection follows soon after the end of a partition.
	connectMax = 2 * time.Second
	// slowConnectMax limits the attempt of a slowDialer. It exceeds the time that a member takes for DNS lookups
	// during its side of the handshake.
	slowConnectMax = time.Minute
	// handOverMax is how long a slow connection waits for gRPC's next attempt.
	handOverMax = 2 * (connectMax + reconnectMax)
)

// openFunc opens a connection to an address.
type openFunc func(ctx context.Context, addr string) (net.Conn, error)

// slowDialer connects to servers for which connectMax is too short, for example because DNS is slow.
//
// If an attempt of gRPC times out, the slowDialer starts one longer attempt in the background. gRPC continues its
// short attempts. The first of them that begins after the long attempt has succeeded takes its connection.
// One slowDialer serves one grpc.ClientConn.
type slowDialer struct {
	ctx context.Context // its end stops the long attempts
	// open makes a short attempt, and openSlowly a long one.
	open, openSlowly openFunc
	// warn reports a failed attempt.
	warn func(addr string, err error)

	attempts sync.Map // the chan net.Conn of the long attempt, by address
}

// errSlow describes a short attempt that has timed out.
var errSlow = fmt.Errorf("no connection within %v: the peer, the network or DNS on either side is slow or down", connectMax)

// dial is the dial function for gRPC. ctx also covers gRPC's handshake on the returned connection.
func (d *slowDialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	attempt, _ := d.attempts.Load(addr)
	ready, _ := attempt.(chan net.Conn)
	select {
	case conn := <-ready:
		return conn, nil
	default:
	}
	context.AfterFunc(ctx, func() {
		// gRPC can cancel ctx after a socket has met the deadline, and before the timer of ctx has fired.
		deadline, ok := ctx.Deadline()
		if ok && !time.Now().Before(deadline) {
			d.dialSlowly(addr)
		}
	})
	conn, err := d.open(ctx, addr)
	_, isSocketError := errors.AsType[*net.OpError](err)
	if isSocketError && !errors.Is(err, fs.ErrNotExist) { // a daemon that is stopped has no socket file
		d.warn(addr, err)
	}
	return conn, err
}

// dialSlowly makes a long attempt, unless one is running, and offers its connection to dial.
func (d *slowDialer) dialSlowly(addr string) {
	ready := make(chan net.Conn)
	_, running := d.attempts.LoadOrStore(addr, ready)
	if running {
		return
	}
	defer d.attempts.Delete(addr)
	d.warn(addr, errSlow)
	ctx, cancel := context.WithTimeout(d.ctx, slowConnectMax)
	defer cancel()
	conn, err := d.openSlowly(ctx, addr)
	if err != nil {
		d.warn(addr, err)
		return
	}
	select {
	case ready <- conn:
	case <-time.After(handOverMax):
		conn.Close()
	case <-d.ctx.Done():
		conn.Close()
	}
}

// greeted returns an openFunc that also waits for the server's first byte. A gRPC server sends that byte
// unprompted, once it has accepted the caller's certificate.
func greeted(open openFunc) openFunc {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := open(ctx, addr)
		if err != nil {
			return nil, err
		}
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		first := make([]byte, 1)
		_, err = io.ReadFull(conn, first)
		if !stop() {
			return nil, fmt.Errorf("wait for the peer's side of the handshake: %w", ctx.Err())
		}
		if err != nil {
			conn.Close()
			return nil, err
		}
		return &peekedConn{conn, first}, nil
	}
}

// peekedConn is a connection whose first bytes have been read already.
type peekedConn struct {
	net.Conn
	head []byte
}

func (c *peekedConn) Read(p []byte) (int, error) {
	if len(c.head) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.head)
	c.head = c.head[n:]
	return n, nil
}
