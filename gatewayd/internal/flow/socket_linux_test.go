package flow

import (
	"errors"
	"log/slog"
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// markerBytes is a size of a receive queue that neither the kernel nor a Budget chooses.
const markerBytes = 100_000

// nearSocket returns the server's end of a loopback connection whose receive queue has markerBytes.
func nearSocket(t *testing.T) *net.TCPConn {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	server, err := l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	for range 10 { // a busy machine can delay the handshake, which would be the only measured round trip
		_, err = server.Write([]byte{0})
		err = errors.Join(err, server.SetReadBuffer(markerBytes/2))
		if err != nil {
			t.Fatal(err)
		}
	}
	return server
}

func receiveQueueOf(t *testing.T, conn *net.TCPConn) int {
	file, err := conn.File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	bytes, err := unix.GetsockoptInt(int(file.Fd()), unix.SOL_SOCKET, unix.SO_RCVBUF)
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}

func TestOnlyAFewReceiveQueuesMayGrow(t *testing.T) {
	for process, queues := range map[int64][]int{
		0:                     {markerBytes, markerBytes, markerBytes},
		2 * growingQueueBytes: {markerBytes, markerBytes, receiveQueueBytes},
	} {
		b := NewBudget(Limits{Process: process, Share: mib}, slog.New(slog.DiscardHandler))
		for i, want := range queues {
			conn := nearSocket(t)
			b.open(conn)
			got := receiveQueueOf(t, conn)
			if got != want {
				t.Errorf("with a budget of %d bytes, connection %d has a queue of %d bytes, want %d", process, i, got, want)
			}
		}
	}
}
