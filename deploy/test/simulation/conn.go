package simulation

import (
	"bytes"
	"io"
	"net"
	"os"
	"time"
)

// conn is one end of a connection. A write never blocks, because HTTP/2 has its own flow control.
type conn struct {
	owner    *sockets
	local    address
	incoming route
	peer     *conn
	wake     chan struct{} // holds a token when a waiting Read must look again

	// The network's mutex guards these fields.
	packets  []packet
	deadline time.Time
	closed   bool
}

// packet is the content of one write. A packet without data ends the stream.
type packet struct {
	data    []byte
	arrives time.Time
}

func (n *network) newConnLocked(owner *sockets, local address, incoming route) *conn {
	c := &conn{owner: owner, local: local, incoming: incoming, wake: make(chan struct{}, 1)}
	n.conns[c] = struct{}{}
	return c
}

func (c *conn) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *conn) Read(p []byte) (int, error) {
	for {
		n, until, err := c.take(p)
		if n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
		var timeout <-chan time.Time
		if !until.IsZero() {
			timeout = time.After(time.Until(until))
		}
		select {
		case <-c.wake:
		case <-timeout:
		}
	}
}

// take copies the bytes that have arrived. If there are none, until is the time of the next attempt, or zero.
func (c *conn) take(p []byte) (n int, until time.Time, err error) {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	now := time.Now()
	switch {
	case c.closed:
		return 0, until, net.ErrClosed
	case !c.deadline.IsZero() && !c.deadline.After(now):
		return 0, until, os.ErrDeadlineExceeded
	case len(c.packets) == 0 || c.owner.network.isCutLocked(c.incoming):
		return 0, c.deadline, nil
	}
	first := &c.packets[0]
	switch {
	case first.arrives.After(now) && !c.deadline.IsZero() && c.deadline.Before(first.arrives):
		return 0, c.deadline, nil
	case first.arrives.After(now):
		return 0, first.arrives, nil
	case first.data == nil:
		return 0, until, io.EOF
	}
	n = copy(p, first.data)
	if first.data = first.data[n:]; len(first.data) == 0 {
		c.packets = c.packets[1:]
	}
	return n, until, nil
}

func (c *conn) Write(p []byte) (int, error) {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	if c.closed {
		return 0, net.ErrClosed
	}
	if len(p) > 0 {
		c.sendLocked(bytes.Clone(p))
	}
	return len(p), nil
}

func (c *conn) sendLocked(data []byte) {
	if peer := c.peer; !peer.closed {
		peer.packets = append(peer.packets, packet{data, time.Now().Add(c.owner.network.delayLocked(peer.incoming))})
		if len(peer.packets) == 1 {
			peer.signal()
		}
	}
}

func (c *conn) Close() error {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	c.closeLocked()
	return nil
}

func (c *conn) closeLocked() {
	if !c.closed {
		c.closed, c.packets = true, nil
		delete(c.owner.network.conns, c)
		c.sendLocked(nil)
		c.signal()
	}
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	c.deadline = t
	c.signal()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return c.local }
func (c *conn) RemoteAddr() net.Addr             { return c.peer.local }
