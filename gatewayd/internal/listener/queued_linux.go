package listener

import (
	"crypto/tls"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// queuedBytes returns the bytes in the kernel's send queue of conn, or 0 if conn is closed or has no socket.
func queuedBytes(conn net.Conn) int64 {
	socket, ok := unwrap(conn).(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	var bytes int
	_ = raw.Control(func(fd uintptr) { bytes, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) }) // bytes stays 0 on failure
	return int64(bytes)
}

// unwrap returns the connection that the port's listener has accepted.
func unwrap(conn net.Conn) net.Conn {
	for {
		switch c := conn.(type) {
		case *client:
			conn = c.Conn
		case relayed:
			conn = c.client
		case *peeked:
			conn = c.secure
		case *tls.Conn:
			conn = c.NetConn()
		case *arrival:
			conn = c.Conn
		case accepted:
			conn = c.Conn
		default:
			return conn
		}
	}
}
