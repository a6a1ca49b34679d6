// Package socket makes connections whose reads and writes stay out of the scheduler's way.
//
// Go takes every system call for one that may block. The first one of an idle process wakes the
// runtime's monitor thread, which then looks every 20 µs, and gives the processor of a call that
// lasts as long to another thread. A daemon that passes a message on and is idle again pays
// that for each message, and it is more than the message costs. But Go's sockets never block,
// so on Linux they are read and written without telling the scheduler; waiting, deadlines and
// errors stay those of package net. Elsewhere connections are left as they are.
//
// The price: the monitor is also who preempts. Long work that finds a process idle runs
// undisturbed until the next timer or other system call, which in a daemon is within 100 ms.
//
// Listeners also limit the connections that they accept, so that the Raft log and the store always have file
// descriptors left; see budget.
package socket

import (
	"context"
	"net"
	"strings"
	"time"
)

// Dial connects to host:port or unix:path. On Linux a TCP connection breaks when what was
// sent stays unacknowledged for unacknowledgedMax (RFC 5482); 0 leaves that to the system.
func Dial(ctx context.Context, addr string, unacknowledgedMax time.Duration) (net.Conn, error) {
	network, addr := split(addr)
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return direct(c, unacknowledgedMax), nil
}

func split(addr string) (network, address string) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		return "unix", path
	}
	return "tcp", addr
}
