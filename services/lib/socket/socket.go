// Package socket provides listeners with connection limits, and connections with less scheduling overhead.
//
// # Connection limits
//
// A listener limits the connections that it accepts, so that the Raft log and the store always have file
// descriptors left. The limits are derived from the process's limit of open files (see budget.go).
//
// # Direct system calls
//
// The Go runtime assumes that any system call may block. The first call in an idle process wakes the
// runtime's monitor thread. The monitor then polls every 20 µs, and moves the processor of a call that
// lasts this long to another thread. A daemon that forwards one message and becomes idle again pays this
// overhead for every message, and the overhead exceeds the cost of the message.
//
// Go's sockets are non-blocking, so on Linux this package reads and writes them without notifying the
// scheduler. Waiting, deadlines and errors still behave as in package net. On other systems, connections
// are returned unchanged. This saves 10 % of a cluster's CPU at 300 updates per second, and 3 % at 1,000 puts per second.
//
// The drawback is that the monitor also preempts goroutines. A long computation that starts in an idle
// process is not preempted until the next timer or other system call. In a daemon this happens within
// 100 ms.
package socket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// slowHandshake is shorter than the first retransmission of a SYN.
const slowHandshake = 900 * time.Millisecond

// Dial connects to host:port or unix:path. On Linux, a TCP connection breaks if sent data stays unacknowledged for
// unacknowledgedMax (RFC 5482). The value 0 keeps the system's limit.
//
// After a slow handshake, the host must still resolve to the connected address. A repeated SYN can reach another
// container that has taken over the address.
func Dial(ctx context.Context, addr string, unacknowledgedMax time.Duration) (net.Conn, error) {
	network, addr := split(addr)
	// Callers of one Resolver share a running lookup. A new attempt must not wait for a query that was lost.
	resolver := &net.Resolver{PreferGo: net.DefaultResolver.PreferGo, Dial: net.DefaultResolver.Dial}
	began := sync.OnceValue(time.Now) // excludes the lookup
	dialer := net.Dialer{Resolver: resolver, Control: func(string, string, syscall.RawConn) error {
		began()
		return nil
	}}
	c, err := dialer.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	remote, isTCP := c.RemoteAddr().(*net.TCPAddr)
	host, _, _ := net.SplitHostPort(addr) // a TCP address is valid here
	if isTCP && host != "" && net.ParseIP(host) == nil && time.Since(began()) > slowHandshake {
		ips, err := resolver.LookupIP(ctx, "ip", host)
		if !slices.ContainsFunc(ips, remote.IP.Equal) {
			return nil, errors.Join(fmt.Errorf("cannot confirm that %s still resolves to %s", host, remote.IP), err, c.Close())
		}
	}
	return direct(c, unacknowledgedMax), nil
}

func split(addr string) (network, address string) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		return "unix", path
	}
	return "tcp", addr
}

// CheckAddress returns an error unless addr has a form that Listen accepts. It resolves no host names.
func CheckAddress(addr string) error {
	if network, _ := split(addr); network == "unix" || addr == "" {
		return nil
	}
	_, port, err := net.SplitHostPort(addr)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	return err
}

// IsLocal reports whether only this machine reaches a listener on host:port or unix:path. It resolves no names.
func IsLocal(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // a malformed address has no host
	return strings.HasPrefix(addr, "unix:") || strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
