package listener

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

// TestSilentCrowdIsBounded checks that silent connections are limited by their number, and that other clients are served.
func TestSilentCrowdIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(16)
		p := New(l, Config{Plain: true})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- p.Run(ctx) }()
		defer func() { cancel(); <-ended }()
		dial := func() net.Conn {
			c, err := l.Dial()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
			return c
		}
		closed := func(c net.Conn) time.Duration {
			start := time.Now()
			if _, err := c.Read(make([]byte, 1)); err != io.EOF {
				t.Fatalf("read: %v", err)
			}
			return time.Since(start)
		}

		first, second := dial(), dial()
		for range arrivalsMax - 2 {
			dial()
		}
		good := dial() // one too many: the first has to go
		if took := closed(first); took != 0 {
			t.Errorf("one more than %d is held for %v", arrivalsMax, took)
		}
		if _, err := good.Write([]byte("GET")); err != nil {
			t.Fatal(err)
		}
		if _, err := p.HTTP.Accept(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if _, err := second.Write([]byte("PRI")); err != nil {
			t.Fatalf("after an hour of silence: %v", err)
		}
		if _, err := p.GRPC.Accept(); err != nil {
			t.Fatal(err)
		}
	})
}
