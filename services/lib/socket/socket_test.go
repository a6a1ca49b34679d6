package socket_test

import (
	"errors"
	"net"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"

	"github.com/quartet-kv/quartet/services/lib/socket"
)

func pair(t *testing.T, prefix, addr string) (dialed, accepted net.Conn, stop func(), err error) {
	l, err := socket.Listen(prefix + addr)
	if err != nil {
		return nil, nil, nil, err
	}
	defer l.Close()
	if dialed, err = socket.Dial(t.Context(), prefix+l.Addr().String(), time.Minute); err != nil {
		return nil, nil, nil, err
	}
	accepted, err = l.Accept()
	return dialed, accepted, func() { dialed.Close(); accepted.Close() }, err
}

func TestConn(t *testing.T) {
	for prefix, addr := range map[string]string{"": "127.0.0.1:0", "unix:": filepath.Join(t.TempDir(), "s")} {
		nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) { return pair(t, prefix, addr) })
	}
}

func TestErrorsAreThoseOfNet(t *testing.T) {
	dialed, accepted, stop, err := pair(t, "", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	accepted.Close()
	var failed *net.OpError
	if _, err := accepted.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) || !errors.As(err, &failed) || failed.Op != "read" {
		t.Errorf("read after close: %v", err)
	}
	much := make([]byte, 64<<20)
	if n, err := dialed.Write(much); n == len(much) || !errors.Is(err, syscall.EPIPE) && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("write to a peer that has gone: %d bytes, %v", n, err)
	}
}
