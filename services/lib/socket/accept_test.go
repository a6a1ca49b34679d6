package socket

import (
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
)

// failingListener returns its errors one after the other.
type failingListener struct {
	net.Listener
	errs []error
}

func (l *failingListener) Accept() (net.Conn, error) {
	err := l.errs[0]
	l.errs = l.errs[1:]
	return nil, &net.OpError{Op: "accept", Err: err}
}

func TestAcceptOutlastsAShortageOfResources(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM} {
		l := &listener{Listener: &failingListener{errs: []error{os.NewSyscallError("accept4", errno), net.ErrClosed}}}
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept returned %v before the listener was closed", err)
		}
		got := process.pools[Client].refusal
		if !errors.Is(got, errno) {
			t.Errorf("the recorded cause is %v, want %v", got, errno)
		}
	}
}
