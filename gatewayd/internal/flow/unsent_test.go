package flow

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/errs"
)

// newCall returns the context of a call on a new connection.
func newCall(t *testing.T) (context.Context, net.Conn) {
	raw, client := net.Pipe()
	go io.Copy(io.Discard, client)
	conn, info, err := listener.Credentials(new(atomic.Int64), 0).ServerHandshake(raw)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return peer.NewContext(t.Context(), &peer.Peer{AuthInfo: info}), conn
}

func responseOf(bytes int) *codec.Response {
	return &codec.Response{Parts: [][]byte{make([]byte, bytes), {1}}}
}

const limit, largeBytes = 8 << 20, 5 << 20

func newUnsent() *Unsent {
	return &Unsent{BytesMax: limit, WaitingBytesMax: 1, Log: slog.New(slog.DiscardHandler)}
}

// respond waits for room like a read, and returns the function that sends the response.
func respond(t *testing.T, u *Unsent, ctx context.Context, bytes int) (send func()) {
	c, r := u.Claim(ctx), responseOf(bytes)
	for !c.Grow(r.Len()) {
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := c.Wait(limited, 1); err != nil {
			t.Fatalf("no room for %d bytes: %v", bytes, err)
		}
	}
	c.Attach(r)
	return r.Buffers().Free
}

func isClosed(ctx context.Context) bool { return listener.ConnContext(ctx).Err() != nil }

func TestFullConnectionDelaysOnlyItsLargeResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		ctx, _ := newCall(t)
		send := respond(t, u, ctx, 2*limit)
		if _, ok := u.ClaimWrite(ctx); !ok || !u.Claim(ctx).Grow(unsentBytesMin) {
			t.Error("a write or a small read has no room")
		}
		large := u.Claim(ctx)
		if large.Grow(largeBytes) {
			t.Fatal("a second large response has room")
		}
		waited := make(chan error, 1)
		go func() { waited <- large.Wait(ctx, 1) }()
		time.Sleep(time.Hour)
		if len(waited) > 0 || isClosed(ctx) {
			t.Fatal("want the read delayed and the connection open")
		}
		excess := u.Claim(ctx)
		excess.Grow(largeBytes)
		if err := excess.Wait(ctx, 1); !errors.Is(err, errs.ErrTooManyRequests) {
			t.Errorf("a read beyond the memory of waiting reads: %v", err)
		}
		send()
		if err := <-waited; err != nil {
			t.Error(err)
		}
	})
}

func TestBacklogIsNotRefusedWhileTheClientReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		ctx, _ := newCall(t)
		var calls sync.WaitGroup
		for range 10 {
			calls.Go(func() {
				send := respond(t, u, ctx, largeBytes)
				time.Sleep((stallTicks - 1) * tickInterval)
				send()
			})
		}
		calls.Wait()
	})
}

func (u *Unsent) counts() (bytes int64, conns int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.total, len(u.accounts)
}

func TestFrozenConnectionsBlockNobodyAndAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		healthy, _ := newCall(t)
		var frozen []context.Context
		for n := 1; n <= 20; n++ {
			ctx, _ := newCall(t)
			respond(t, u, ctx, largeBytes)
			frozen = append(frozen, ctx)
			began := time.Now()
			if respond(t, u, healthy, smallBytesMax-1)(); time.Since(began) > 0 {
				t.Errorf("a small response has waited beside %d frozen connections", n)
			}
			if respond(t, u, healthy, largeBytes)(); time.Since(began) > overdraftTicks*tickInterval {
				t.Errorf("a large response has waited %v beside %d frozen connections", time.Since(began), n)
			}
			synctest.Wait()
			if _, conns := u.counts(); conns-1 > 3+stallTicks/overdraftTicks+1 {
				t.Fatalf("%d frozen connections are open", conns-1)
			}
		}
		time.Sleep(time.Minute)
		if total, _ := u.counts(); total > limit || isClosed(healthy) || !isClosed(frozen[0]) {
			t.Errorf("%d bytes are held; want at most the limit, and only frozen connections closed", total)
		}
	})
}

func TestLargeResponsePassesAQueueOfFrozenConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		var frozen sync.WaitGroup
		defer frozen.Wait()
		for range 20 {
			ctx, _ := newCall(t)
			frozen.Go(func() { respond(t, u, ctx, largeBytes) })
		}
		synctest.Wait()
		healthy, _ := newCall(t)
		began := time.Now()
		if respond(t, u, healthy, largeBytes)(); time.Since(began) > 2*overdraftTicks*tickInterval {
			t.Errorf("the response has waited %v", time.Since(began))
		}
	})
}

func TestSlowConnectionsBlockNobodyAndStayOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		for range 6 {
			ctx, conn := newCall(t)
			go func() {
				for ; ctx.Err() == nil; time.Sleep((stallTicks - 1) * tickInterval) {
					if _, err := conn.Write([]byte{0}); err != nil {
						t.Errorf("a slow connection: %v", err)
					}
				}
			}()
			respond(t, u, ctx, largeBytes)
		}
		time.Sleep(time.Minute)
		t.Cleanup(func() { time.Sleep(time.Minute) }) // the writers end
	})
}

func TestWritesInFlightFollowTheSizeOfTheirResponses(t *testing.T) {
	u := newUnsent()
	ctx, _ := newCall(t)
	admitted := func(responseBytes int) int {
		var claims []*Claim
		for c, ok := u.ClaimWrite(ctx); ok; c, ok = u.ClaimWrite(ctx) {
			claims = append(claims, c)
		}
		for _, c := range claims {
			r := responseOf(responseBytes)
			c.Attach(r)
			r.Buffers().Free()
		}
		return len(claims)
	}
	first := admitted(0)
	for range 5 {
		admitted(0)
	}
	if small, large := admitted(1<<20), admitted(0); first > 5 || small < 200 || large > 5 {
		t.Errorf("writes in flight: %d at first, %d after small responses, %d after large ones", first, small, large)
	}
}

// frozenWriter is the response to an HTTP client that does not read.
type frozenWriter struct {
	http.ResponseWriter
	conn net.Conn
}

func (w frozenWriter) Write(b []byte) (int, error) { return w.conn.Write(b) }

// addressed gives an address to one end of a pipe.
type addressed struct {
	net.Conn
	port int
}

func (c addressed) RemoteAddr() net.Addr { return &net.TCPAddr{Port: c.port} }

func TestFrozenJSONClientsAreCountedAndClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		handler := u.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = HoldJSON(r.Context(), w, wrapperspb.Bytes(make([]byte, largeBytes))) // never fails
			_, _ = w.Write([]byte("{}"))                                             // fails when the connection is closed
		}))
		const clients = 5
		ended := make(chan struct{}, clients)
		for port := range clients {
			conn, _ := net.Pipe()
			defer conn.Close()
			r := httptest.NewRequestWithContext(listener.WithClientAddress(t.Context(), addressed{conn, port}), http.MethodPost, "/", nil)
			go func() { handler.ServeHTTP(frozenWriter{conn: conn}, r); ended <- struct{}{} }()
		}
		time.Sleep(time.Minute)
		if len(ended) != clients-2 {
			t.Errorf("%d of %d connections were closed, but the limit has room for two", len(ended), clients)
		}
	})
}

type loopback struct{ net.Conn }

func (loopback) RemoteAddr() net.Addr { return bufconn.Listen(1).Addr() }

// loopbackCall returns the context of the call that the gateway makes to itself for a JSON request.
func loopbackCall(t *testing.T, r *http.Request) context.Context {
	raw, _ := net.Pipe()
	conn, info, err := listener.Credentials(new(atomic.Int64), 0).ServerHandshake(loopback{raw})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return metadata.NewIncomingContext(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: info}), listener.Forward(r.Context()))
}

// A read must not start if its response fits only until it is converted to JSON.
func TestJSONReadsCountTheirTextInAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		r := httptest.NewRequestWithContext(listener.WithClientAddress(t.Context(), addressed{port: 1}), http.MethodPost, "/", nil)
		u.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			u.Claim(loopbackCall(t, r)).Grow(limit / 8)
			bytes, _ := u.counts()
			if bytes != jsonFactor*limit/8 {
				t.Errorf("a read of %d bytes counts as %d", limit/8, bytes)
			}
		})).ServeHTTP(httptest.NewRecorder(), r)
	})
}

func TestUnsentBytesAreReleased(t *testing.T) {
	for _, end := range []string{"sent", "canceled while queuing", "connection closed"} {
		t.Run(end, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := newUnsent()
				ctx, conn := newCall(t)
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				r := responseOf(unsentBytesMin)
				u.Claim(ctx).Attach(r)
				buffers := r.Buffers()
				buffers.Ref() // gRPC queues the response
				if end == "canceled while queuing" {
					cancel()
				}
				buffers.Free() // SendMsg returns
				switch end {
				case "sent":
					cancel() // the call ends before its response has left
					buffers.Ref()
					buffers.Free()
					if u.total == 0 {
						t.Error("released while queued")
					}
					buffers.Free()
				case "connection closed":
					conn.Close()
					synctest.Wait()
				}
				if u.total != 0 {
					t.Errorf("%d bytes are still counted", u.total)
				}
			})
		})
	}
}

// callFrom returns the context of a gRPC call on a new connection from a port.
func callFrom(t *testing.T, port int) context.Context {
	raw, _ := net.Pipe()
	conn, info, err := listener.Credentials(new(atomic.Int64), 0).ServerHandshake(addressed{raw, port})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return peer.NewContext(t.Context(), &peer.Peer{AuthInfo: info})
}

func TestGRPCCallOutlivesAJSONRequestOnItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, call := newUnsent(), callFrom(t, 1)
		scan := u.Claim(call)
		r := httptest.NewRequestWithContext(listener.WithClientAddress(t.Context(), addressed{port: 1}), http.MethodPost, "/", nil)
		u.Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { scan.Grow(unsentBytesMin) })).ServeHTTP(httptest.NewRecorder(), r)
		if !scan.Grow(largeBytes) {
			t.Error("the call has no room")
		}
	})
}

func TestPausedConnectionsAreNeitherClosedNorRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		var calls sync.WaitGroup
		for range 3 {
			ctx, _ := newCall(t)
			resume := listener.ConnOf(ctx).Pause()
			send := respond(t, u, ctx, largeBytes)
			time.AfterFunc(2*stallTicks*tickInterval, func() { resume(); send() })
			for range 2 {
				calls.Go(func() {
					if respond(t, u, ctx, largeBytes)(); isClosed(ctx) {
						t.Error("the connection was closed")
					}
				})
			}
		}
		calls.Wait()
		time.Sleep(time.Minute)
	})
}

func TestBacklogIsNotRefusedDuringOneSlowResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnsent()
		ctx, conn := newCall(t)
		send := respond(t, u, ctx, largeBytes)
		var calls sync.WaitGroup
		for range 2 {
			calls.Go(func() { respond(t, u, ctx, largeBytes)() })
		}
		for range 3 * stallTicks {
			time.Sleep(tickInterval)
			if _, err := conn.Write(make([]byte, unsentBytesMin)); err != nil {
				t.Error(err)
			}
		}
		send()
		calls.Wait()
	})
}
