package listener

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"
)

func TestDeliveredFollowsTheClientsReads(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	reader, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	socket, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	var written int64
	for data := make([]byte, 64<<20); written == 0; {
		if err := socket.SetWriteDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		n, _ := socket.Write(data) // fills the buffers, and times out
		written = int64(n)
	}

	plain := &arrival{Conn: accepted{Conn: socket}}
	secure := tls.Server(plain, nil)
	var control *Conn
	for _, conn := range []net.Conn{plain, &arrival{Conn: secure}, &client{Conn: relayed{client: secure}}} {
		control = &Conn{conn: conn}
		if control.Written.Store(written); control.Delivered() >= written {
			t.Errorf("%T: all bytes count as delivered before the client has read any", conn)
		}
	}
	if _, err := io.CopyN(io.Discard, reader, written); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(10 * time.Second); control.Delivered() != written; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d of %d bytes count as delivered after the client has read all", control.Delivered(), written)
		}
	}
}
