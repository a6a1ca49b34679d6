package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// TestSlowClientsAreSentAway checks the timeouts of the gRPC handshake and of the HTTP server for metrics and the console.
func TestSlowClientsAreSentAway(t *testing.T) {
	for name, c := range map[string]struct {
		first  string // at once
		says   string // byte by byte, the last one for ever
		within time.Duration
	}{
		"an HTTP/2 preface":   {"", http2.ClientPreface + "\x00", handshakeMax + 10*time.Second},
		"an HTTP/1.1 request": {"", "GET / HTTP/1.1\r\nA: a", 40 * time.Second},
		"a body":              {"POST /metrics HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n", " ", 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if took := speakSlowly(t, c.first, c.says); took > c.within {
					t.Errorf("closed after %v, want %v", took, c.within)
				}
			})
		})
	}
}

// speakSlowly returns how long the servers behind a port put up with it.
func speakSlowly(t *testing.T, first, says string) time.Duration {
	const bytePause = 4 * time.Second
	l := bufconn.Listen(bufferBytes)
	p := listener.New(l, listener.Config{Plain: true})
	g, h := newGRPCServer(testConfig()), newHTTPServer(http.NotFoundHandler())
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { p.Run(ctx) })
	running.Go(func() { g.Serve(p.GRPC) })
	running.Go(func() { h.Serve(p.HTTP) })
	defer func() { cancel(); g.Stop(); h.Close() }()

	conn, err := l.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	start := time.Now()
	running.Go(func() {
		_, _ = io.WriteString(conn, first) // the next write tells
		for i := 0; says != ""; i++ {
			if _, err := conn.Write([]byte{says[min(i, len(says)-1)]}); err != nil {
				return
			}
			time.Sleep(bytePause)
		}
	})
	for buf := make([]byte, 1<<10); err == nil; {
		_, err = conn.Read(buf)
	}
	return time.Since(start)
}

func TestAnswerMayTakeLongerThanItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(bufferBytes)
		h := newHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, err := io.Copy(io.Discard, r.Body)
			if err = errors.Join(err, clock.Sleep(r.Context(), 10*bodyMax)); err != nil {
				t.Error(err)
			}
		}))
		go h.Serve(l)
		defer h.Close()
		client := http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return l.DialContext(ctx) },
			// net/http ends a request with a read deadline in the past. bufconn applies that deadline
			// from a timer, which can fire during the next request on the connection.
			DisableKeepAlives: true,
		}}
		for _, body := range []string{"{}", ""} {
			resp, err := client.Post("http://a/v3/lock/lock", "", strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
		}
	})
}
