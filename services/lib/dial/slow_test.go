package dial

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// delayedListener delays the server's first write on each connection, like a slow check of the caller's certificate.
type delayedListener struct {
	net.Listener
	delay time.Duration
}

func (l delayedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return delayedConn{conn, time.Now().Add(l.delay)}, err
}

type delayedConn struct {
	net.Conn
	until time.Time
}

func (c delayedConn) Write(p []byte) (int, error) {
	time.Sleep(time.Until(c.until))
	return c.Conn.Write(p)
}

func TestSlowConnectionsSucceedAndLostOnesDelayNothing(t *testing.T) {
	const round = connectMax + 2*reconnectMax
	for name, c := range map[string]struct{ lookup, greeting, partition, within time.Duration }{
		"slow lookup":   {lookup: 8 * time.Second, within: 8*time.Second + 2*round},
		"slow greeting": {greeting: 25 * time.Second, within: 25*time.Second + 2*round},
		"partition":     {partition: 7 * time.Second, within: 7*time.Second + round},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(slowConnectMax) // the server's delayed writes end
				lis, server, start := bufconn.Listen(bufferBytes), grpc.NewServer(), time.Now()
				healthpb.RegisterHealthServer(server, health.NewServer())
				go server.Serve(delayedListener{lis, c.greeting})
				defer server.Stop()
				open := func(ctx context.Context, _ string) (net.Conn, error) {
					delay := c.lookup
					if time.Since(start) < c.partition {
						delay = time.Hour
					}
					err := clock.Sleep(ctx, delay)
					if err != nil {
						return nil, err
					}
					return lis.DialContext(ctx)
				}
				ctx, cancel := context.WithTimeout(t.Context(), c.within)
				defer cancel()
				var warned atomic.Bool
				dialer := &slowDialer{ctx: ctx, open: open, openSlowly: greeted(open), warn: func(_ string, err error) {
					warned.CompareAndSwap(false, errors.Is(err, errSlow))
				}}
				conn, err := grpc.NewClient("passthrough:///peer", append(defaultOptions(Control), grpc.WithContextDialer(dialer.dial))...)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
				if err != nil || !warned.Load() {
					t.Errorf("call: %v; warned: %v", err, warned.Load())
				}
			})
		})
	}
}
