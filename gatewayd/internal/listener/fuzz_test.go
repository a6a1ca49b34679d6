package listener

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

// said is a connection of which all that the client ever says is known.
type said struct {
	net.Conn // nil: nothing else is asked of it
	io.Reader
	io.Writer
}

func (s said) Read(b []byte) (int, error)  { return s.Reader.Read(b) }
func (s said) Write(b []byte) (int, error) { return s.Writer.Write(b) }
func (said) SetDeadline(time.Time) error   { return nil }

// FuzzFirstBytes: whatever a client begins with leads to the server that it is for,
// which gets all of it, or is refused.
func FuzzFirstBytes(f *testing.F) {
	var hello bytes.Buffer
	if tls.Client(said{Reader: &bytes.Buffer{}, Writer: &hello}, &tls.Config{ServerName: "a", NextProtos: []string{"h2"}}).Handshake() == nil {
		f.Fatal("shook hands with nobody")
	}
	for _, b := range []string{"", "PR", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HTTP/1.1\r\n\r\n", "\x16\x03\x01\xff\xff", hello.String()} {
		f.Add([]byte(b), true)
		f.Add([]byte(b), false)
	}
	l := bufconn.Listen(1)
	plain, both := New(l, Config{Plain: true}), New(l, Config{Plain: true, TLS: &tls.Config{}})
	f.Fuzz(func(t *testing.T, b []byte, secure bool) {
		p := plain
		if secure {
			p = both
		}
		conn, line := p.recognize(t.Context(), said{Reader: bytes.NewReader(b), Writer: io.Discard})
		want := p.HTTP
		switch {
		case len(b) < 3, secure && b[0] == tlsRecord: // one side alone cannot shake hands
			want = nil
		case bytes.HasPrefix(b, []byte("PRI")):
			want = p.GRPC
		}
		if line != want {
			t.Fatalf("%q is for %p, want %p", b, line, want)
		}
		if line == nil {
			return
		}
		if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, b) {
			t.Errorf("the server reads %q, %v, want %q", got, err, b)
		}
	})
}
