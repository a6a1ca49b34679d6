package listener

import (
	"bytes"
	"context"
	"net"
	"testing"

	"golang.org/x/net/http2"
)

// recordingConn keeps what is written to it.
type recordingConn struct {
	net.Conn
	written bytes.Buffer
}

func (c *recordingConn) Write(b []byte) (int, error) { return c.written.Write(b) }

// Older releases of grpc-go close a connection, with all its calls, when a GOAWAY accepts more streams than an earlier one.
func TestNoGoAwayFollowsThatOfTheServer(t *testing.T) {
	conn := &recordingConn{}
	c := &client{Conn: conn}
	c.draining, c.drain = context.WithCancel(t.Context())
	err := http2.NewFramer(c, nil).WriteGoAway(1, http2.ErrCodeNo, nil)
	if err != nil {
		t.Fatal(err)
	}
	conn.written.Reset()
	c.sendAway(0)
	if conn.written.Len() > 0 {
		t.Errorf("the connection got the frame %x", conn.written.Bytes())
	}
}
