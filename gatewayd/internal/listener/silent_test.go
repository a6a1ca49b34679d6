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

// TestSilentCrowdIsBounded: of connections that say nothing a bounded number is held,
// for a bounded time, and who speaks is served beside them. The clock is the test's.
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
		if took := closed(second); took != arrivalMax {
			t.Errorf("closed after %v, want %v", took, arrivalMax)
		}
	})
}
