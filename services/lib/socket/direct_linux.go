package socket

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// callBytesMax bounds one system call, for whose end a garbage collection must wait.
const callBytesMax = 256 << 10

type conn struct {
	stream
	in, out direction
}

func direct(c net.Conn, unacknowledgedMax time.Duration) net.Conn {
	s, ok := c.(stream)
	if !ok {
		return c
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return c
	}
	if unacknowledgedMax > 0 {
		// It fails for Unix sockets, which lose nothing.
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unacknowledgedMax.Milliseconds()))
		})
	}
	d := &conn{stream: s, in: direction{op: "read", trap: unix.SYS_READ, wait: raw.Read}, out: direction{op: "write", trap: unix.SYS_WRITE, wait: raw.Write}}
	d.in.try, d.out.try = d.in.call, d.out.call
	return d
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	c.in.Lock()
	defer c.in.Unlock()
	n, err := c.move(&c.in, b)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (written int, err error) {
	c.out.Lock()
	defer c.out.Unlock()
	for n := 0; written < len(b) && err == nil; written += n {
		n, err = c.move(&c.out, b[written:])
	}
	return written, err
}

// move reads or writes some of b as soon as the socket is ready.
func (c *conn) move(d *direction, b []byte) (int, error) {
	d.b = b[:min(len(b), callBytesMax)]
	err := d.wait(d.try)
	d.b = nil
	switch failed := err.(type) {
	case *net.OpError:
		err = failed.Err
	case nil:
		if d.errno == 0 {
			return int(d.n), nil
		}
		err = os.NewSyscallError(d.op, d.errno)
	}
	return 0, &net.OpError{Op: d.op, Net: c.LocalAddr().Network(), Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

// direction is reading or writing. It holds a call's argument and results, since a closure
// would be allocated for each.
type direction struct {
	op   string
	trap uintptr
	wait func(try func(fd uintptr) bool) error
	try  func(fd uintptr) bool // call

	sync.Mutex
	b     []byte
	n     uintptr
	errno syscall.Errno
}

// call reports false if the socket is not ready.
func (d *direction) call(fd uintptr) bool {
	for {
		d.n, _, d.errno = syscall.RawSyscall(d.trap, fd, uintptr(unsafe.Pointer(&d.b[0])), uintptr(len(d.b)))
		if d.errno != syscall.EINTR {
			return d.errno != syscall.EAGAIN
		}
	}
}
