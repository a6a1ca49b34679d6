package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"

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
		return nil, net.ErrClosed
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

// served is an endpoint whose server runs until stop.
type served struct {
	*endpoint
	stop func()
}

// onEachPort runs a test in simulated time against a port that completes no call.
func onEachPort(t *testing.T, test func(t *testing.T, f served, dial func() net.Conn)) {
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
				f := &endpoint{Listener: socketLike{l}, secure: kind.secure, plain: !kind.secure, grpc: true}
				if kind.http {
					f.routes = apiRoutes
				}
				stop := serve(t, f)
				test(t, served{f, stop}, func() net.Conn {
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

// testConfig has the default keep-alive settings.
func testConfig() Config {
	return Config{
		MessageBytesMax: 1 << 20, ConcurrentStreamsMax: math.MaxUint32,
		PingIntervalMin: 5 * time.Second, KeepaliveInterval: 2 * time.Hour, KeepaliveTimeout: 20 * time.Second,
		Edge: &rpc.Edge{}, Codec: codec.NewCodec(),
	}
}

func serve(t *testing.T, e *endpoint) (stop func()) {
	return serveWith(t, e, 1<<30, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		if err != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
}

// serveWith runs a Server on e until the test ends or calls stop.
func serveWith(t *testing.T, e *endpoint, unfinishedBytesMax int64, api http.Handler) (stop func()) {
	certificate, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{"localhost:1"}, 1)
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	l := &Listeners{all: []*endpoint{e}, budget: flow.NewBudget(flow.Limits{Share: unfinishedBytesMax}, log)}
	err = e.createPort(&certificate, l.budget, log)
	if err != nil {
		t.Fatal(err)
	}
	s, err := New(testConfig(), l)
	if err != nil {
		t.Fatal(err)
	}
	etcdserverpb.RegisterKVServer(s, etcdserverpb.UnimplementedKVServer{})
	s.Route(api, nil, nil)
	return run(t, s)
}

// run runs s until the test ends or calls stop.
func run(t *testing.T, s *Server) (stop func()) {
	s.Prepare = func(context.Context) error { return nil }
	s.OnStop = func() {}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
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
	onEachPort(t, func(t *testing.T, f served, dial func() net.Conn) {
		if !keepsConnection(dial(), 30, 30*time.Second) {
			t.Error("an idle client with the pings of jetcd and dotnet-etcd was disconnected")
		}
		want := f.secure && f.routes == apiRoutes // etcd has no ping rules there
		if kept := keepsConnection(dial(), 10, time.Second); kept != want {
			t.Errorf("a client that pings every second: kept is %t, want %t", kept, want)
		}
		if kept := keepsConnection(dial(), 1, 3*time.Hour); kept != want {
			t.Errorf("a client that ignores the server's pings: kept is %t, want %t", kept, want)
		}
	})
}

func TestClientMayConnectBeforeItSpeaks(t *testing.T) {
	onEachPort(t, func(t *testing.T, f served, dial func() net.Conn) {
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
	onEachPort(t, func(t *testing.T, _ served, dial func() net.Conn) {
		conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return dial(), nil }))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "token", strings.Repeat("x", 60<<10))
		_, err = etcdserverpb.NewAuthClient(conn).AuthStatus(ctx, &etcdserverpb.AuthStatusRequest{})
		if status.Code(err) != codes.Unimplemented {
			t.Errorf("got %v, want the response of a server without this service", err)
		}
	})
}

func TestSlowJSONClientIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(bufferBytes)
		serve(t, &endpoint{Listener: socketLike{l}, plain: true, grpc: true, routes: apiRoutes})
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
	onEachPort(t, func(t *testing.T, f served, dial func() net.Conn) {
		if _, err := io.WriteString(dial(), http2.ClientPreface); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		began := time.Now()
		f.stop()
		if took := time.Since(began); took > stopGrace {
			t.Errorf("the stop took %v", took)
		}
	})
}
