package listener

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// queuedBytes returns the bytes in the kernel's send queue of conn, or 0 if conn is closed or has no socket.
func queuedBytes(conn net.Conn) int64 {
	socket, ok := Find[syscall.Conn](conn)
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
