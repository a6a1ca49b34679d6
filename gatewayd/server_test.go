package gatewayd

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// portKind is a kind of client port, and the protocols that its client offers in the TLS handshake.
type portKind struct {
	secure, http bool
	protocols    []string
}

// socketLike accepts connections whose read timeout is a temporary error, as on a socket. TLS does not survive bufconn's.
type socketLike struct{ net.Listener }

func (l socketLike) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return socketLikeConn{conn}, nil
}

type socketLikeConn struct{ net.Conn }

func (c socketLikeConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if os.IsTimeout(err) {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

// onEachPort runs a test in simulated time against a port without services.
func onEachPort(t *testing.T, test func(t *testing.T, f *front, dial func() net.Conn)) {
	for name, kind := range map[string]portKind{
		"shared":                 {http: true},
		"shared TLS":             {true, true, []string{"h2"}},
		"shared TLS and relayed": {true, true, []string{"h2", "http/1.1"}},
		"gRPC only":              {},
		"gRPC only with TLS":     {true, false, []string{"h2"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := bufconn.Listen(bufferBytes)
				f := &front{Listener: socketLike{l}, secure: kind.secure, plain: !kind.secure, grpc: true, http: kind.http}
				serveFront(t, f)
				test(t, f, func() net.Conn {
					conn, err := l.Dial()
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { conn.Close() })
					if kind.secure {
						return tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: kind.protocols})
					}
					return conn
				})
			})
		})
	}
}

func serveFront(t *testing.T, f *front) {
	serveFrontWith(t, f, &flow.Unfinished{BytesMax: 1 << 30}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
}

func serveFrontWith(t *testing.T, f *front, unfinished *flow.Unfinished, api http.Handler) {
	c := DefaultConfig()
	c.TLS.Auto, c.TLS.AutoDir = f.secure, t.TempDir()
	if _, err := c.TLS.make([]string{"localhost:1"}); err != nil {
		t.Fatal(err)
	}
	if err := f.open(&c.TLS, unfinished, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	attachServers([]*front{f}, c, &rpc.Edge{}, codec.NewCodec())
	httpHandlers{api: api}.attach([]*front{f}, c)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(f.server.Stop)
	running.Go(func() { f.port.Run(t.Context()) })
	running.Go(func() { f.server.Serve(f.calls) })
	if f.http {
		t.Cleanup(func() { f.web.Close() })
		running.Go(func() { flow.ServeHTTP(f.web, f.port.HTTP) })
	}
}

// keepsConnection reports whether a connection without streams survives a number of pings. It ignores the server's pings.
func keepsConnection(conn net.Conn, pings int, interval time.Duration) bool {
	frames := http2.NewFramer(conn, conn)
	_, err := io.WriteString(conn, http2.ClientPreface)
	if err != nil || frames.WriteSettings(http2.Setting{ID: http2.SettingEnablePush}) != nil {
		return false
	}
	for range pings {
		time.Sleep(interval)
		if frames.WritePing(false, [8]byte{}) != nil {
			return false
		}
		for acknowledged := false; !acknowledged; {
			frame, err := frames.ReadFrame()
			if err != nil || frame.Header().Type == http2.FrameGoAway {
				return false
			}
			acknowledged = frame.Header().Type == http2.FramePing && frame.Header().Flags.Has(http2.FlagPingAck)
		}
	}
	return true
}

func TestPingRulesOfEachPort(t *testing.T) {
	onEachPort(t, func(t *testing.T, f *front, dial func() net.Conn) {
		if !keepsConnection(dial(), 30, 30*time.Second) {
			t.Error("an idle client with the pings of jetcd and dotnet-etcd was disconnected")
		}
		want := f.secure && f.http // etcd has no ping rules there
		if kept := keepsConnection(dial(), 10, time.Second); kept != want {
			t.Errorf("a client that pings every second: kept is %t, want %t", kept, want)
		}
		if kept := keepsConnection(dial(), 1, 3*time.Hour); kept != want {
			t.Errorf("a client that ignores the server's pings: kept is %t, want %t", kept, want)
		}
	})
}

func TestClientMayConnectBeforeItSpeaks(t *testing.T) {
	onEachPort(t, func(t *testing.T, f *front, dial func() net.Conn) {
		early, late := dial(), dial()
		time.Sleep(110 * time.Second)
		if !keepsConnection(early, 1, 0) {
			t.Error("the connection was closed within two minutes")
		}
		time.Sleep(time.Hour)
		if kept := keepsConnection(late, 1, 0); kept != f.plain {
			t.Errorf("after an hour: kept is %t, want %t", kept, f.plain)
		}
	})
}

func TestLargeMetadataIsAccepted(t *testing.T) {
	onEachPort(t, func(t *testing.T, _ *front, dial func() net.Conn) {
		conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return dial(), nil }))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "padding", strings.Repeat("x", 900<<10))
		if _, err := etcdserverpb.NewKVClient(conn).Range(ctx, &etcdserverpb.RangeRequest{}); status.Code(err) != codes.Unimplemented {
			t.Errorf("got %v, want the response of a server without services", err)
		}
	})
}

func TestSlowJSONClientIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(bufferBytes)
		serveFront(t, &front{Listener: l, plain: true, grpc: true, http: true})
		conn, err := l.Dial()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for range 2 {
			fmt.Fprint(conn, "POST /v3/kv/put HTTP/1.1\r\n")
			time.Sleep(4 * time.Minute)
			fmt.Fprint(conn, "Host: a\r\nContent-Length: 2\r\n\r\n{")
			time.Sleep(time.Hour)
			fmt.Fprint(conn, "}")
			response := make([]byte, 1<<10)
			if n, err := conn.Read(response); !strings.HasPrefix(string(response), "HTTP/1.1 200") {
				t.Fatalf("got %q, %v", response[:n], err)
			}
			time.Sleep(time.Hour)
		}
	})
}

func TestStopDoesNotWaitForAnIncompleteHandshake(t *testing.T) {
	onEachPort(t, func(t *testing.T, f *front, dial func() net.Conn) {
		if _, err := io.WriteString(dial(), http2.ClientPreface); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		self, err := newLoopback(DefaultConfig(), &rpc.Edge{}, codec.NewCodec())
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		(&clientServer{fronts: []*front{f}, grpc: servers{f.server}, loopback: self}).stop()
		if took := time.Since(began); took > stopGrace {
			t.Errorf("the stop took %v", took)
		}
	})
}
