package listener_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"math"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/reflection"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// relayWaitMax limits a test's wait for the relay.
const relayWaitMax = time.Minute

// relayFixture is a TLS port with a relay, and a gRPC client that offers both h2 and http/1.1.
type relayFixture struct {
	ctx  context.Context
	addr string
	tls  *tls.Config
	conn *grpc.ClientConn
	// requests counts the requests that have reached the HTTP server.
	requests *atomic.Int32
	// stalled cancels ctx after relayWaitMax. A long test resets it after each step.
	stalled *time.Timer
}

// newRelayFixture calls onCall with the server's context of every unary call.
func newRelayFixture(t *testing.T, servesHTTP bool, onCall func(context.Context), options ...grpc.ServerOption) *relayFixture {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serverTLS, clientTLS := certificate(t)
	p := listener.New(l, listener.Config{TLS: serverTLS})
	g := grpc.NewServer(append(options, grpc.Creds(listener.Credentials(new(atomic.Int64), 0)), grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		onCall(ctx)
		return handler(ctx, req)
	}))...)
	healthpb.RegisterHealthServer(g, health.NewServer())
	reflection.Register(g)
	h := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil {
			t.Error("the request has no TLS state")
		}
		io.WriteString(w, r.Proto)
	})}
	h.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: math.MaxInt32}
	p.Relay(h)
	listener.AcceptWrapped(h)
	relay, requests := h.Handler, new(atomic.Int32)
	h.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		relay.ServeHTTP(w, r)
	})
	if !servesHTTP {
		p.HTTP.Close()
	}
	ctx, cancel := context.WithCancel(t.Context())
	stalled := time.AfterFunc(relayWaitMax, cancel)
	var servers sync.WaitGroup
	servers.Go(func() { p.Run(ctx) })
	servers.Go(func() { g.Serve(p.GRPC) })
	servers.Go(func() { h.Serve(p.HTTP) })
	t.Cleanup(func() { cancel(); g.Stop(); h.Close(); servers.Wait() })

	both := clientTLS.Clone()
	both.NextProtos = []string{"h2", "http/1.1"}
	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(both)),
		grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &relayFixture{ctx, l.Addr().String(), clientTLS, conn, requests, stalled}
}

func (f *relayFixture) check(service string) error {
	_, err := healthpb.NewHealthClient(f.conn).Check(f.ctx, &healthpb.HealthCheckRequest{Service: service}, grpc.WaitForReady(true))
	return err
}

func TestGRPCClientThatOffersHTTP1(t *testing.T) {
	for name, servesHTTP := range map[string]bool{"shared port": true, "gRPC port": false} {
		t.Run(name, func(t *testing.T) {
			calls := make(chan context.Context, 2)
			f := newRelayFixture(t, servesHTTP, func(ctx context.Context) { calls <- ctx })
			if err := f.check(""); err != nil {
				t.Fatal(err)
			}
			call := <-calls
			client, _ := peer.FromContext(call)
			if state, ok := listener.TLSOf(call); !ok || !state.HandshakeComplete || !strings.HasPrefix(client.Addr.String(), "127.0.0.1:") {
				t.Errorf("the call has TLS: %t, and comes from %v", ok, client.Addr)
			}
			if err := f.check("missing"); status.Code(err) != codes.NotFound {
				t.Errorf("a call that fails: %v", err)
			}
			if servesHTTP {
				checkHTTP(t, "https://"+f.addr, f.tls.Clone(), false, "HTTP/1.1")
				checkHTTP(t, "https://"+f.addr, f.tls.Clone(), true, "HTTP/2.0")
			}
			f.conn.Close()
			select {
			case <-listener.ConnContext(call).Done():
			case <-f.ctx.Done():
				t.Error("the gRPC server's connection outlives the client's")
			}
		})
	}
}

func TestRelayedStreamIsBidirectional(t *testing.T) {
	f := newRelayFixture(t, true, func(context.Context) {})
	stream, err := reflectionpb.NewServerReflectionClient(f.conn).ServerReflectionInfo(f.ctx)
	if err != nil {
		t.Fatal(err)
	}
	exchange := func(req *reflectionpb.ServerReflectionRequest) error {
		if err := stream.Send(req); err != nil {
			return err
		}
		_, err := stream.Recv()
		return err
	}
	for range 3 {
		if err := exchange(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}); err != nil {
			t.Fatal(err)
		}
	}
	// The server ends the stream while the client's side is still open.
	if err := exchange(&reflectionpb.ServerReflectionRequest{}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("an empty request: %v", err)
	}
}

func TestRelayKeepsTheHeadersOfAProxy(t *testing.T) {
	calls := make(chan context.Context, 1)
	f := newRelayFixture(t, true, func(ctx context.Context) { calls <- ctx })
	f.ctx = metadata.AppendToOutgoingContext(f.ctx, "x-forwarded-for", "client")
	err := f.check("")
	if err != nil {
		t.Fatal(err)
	}
	got := metadata.ValueFromIncomingContext(<-calls, "x-forwarded-for")
	if len(got) != 1 || got[0] != "client" {
		t.Errorf("the gRPC server got %q", got)
	}
}

func TestRelayedClientIsSentAway(t *testing.T) {
	from := make(chan string, 1)
	f := newRelayFixture(t, true, func(ctx context.Context) {
		client, _ := peer.FromContext(ctx)
		from <- client.Addr.String()
		listener.SendAway(ctx, 0)
	})
	for seen := map[string]bool{}; len(seen) < 3; seen[<-from] = true {
		if err := f.check(""); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRelayClosesAConnectionThatGotAGoAwayWhileIdle(t *testing.T) {
	calls := make(chan context.Context, 1)
	f := newRelayFixture(t, true, func(ctx context.Context) { calls <- ctx })
	call := func() context.Context {
		if err := f.check(""); err != nil {
			t.Fatal(err)
		}
		return <-calls
	}
	first := call()
	listener.SendAway(first, 0)
	for listener.ConnContext(call()) == listener.ConnContext(first) {
		listener.SendAway(first, 0)
	}
	f.conn.Close()
	select {
	case <-listener.ConnContext(first).Done():
	case <-time.After(20 * time.Second):
		t.Error("the gRPC server's connection outlives the client's")
	}
}

func TestRelayCarriesThousandsOfStreams(t *testing.T) {
	const streams = 3000
	var connections sync.Map
	f := newRelayFixture(t, true, func(ctx context.Context) { connections.Store(listener.ConnContext(ctx), true) })
	for i := range streams {
		f.stalled.Reset(relayWaitMax)
		stream, err := healthpb.NewHealthClient(f.conn).Watch(f.ctx, &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err == nil && i%100 == 0 {
			err = f.check("")
		}
		if err != nil {
			t.Fatalf("with %d open streams: %v", i, err)
		}
	}
	count := 0
	for range connections.Range {
		count++
	}
	if count != 1 {
		t.Errorf("the gRPC server sees %d connections, and applies the limits of one client to each", count)
	}
}

func TestRelayKeepsAConnectionThatIsFull(t *testing.T) {
	const limit = 3
	calls := make(chan context.Context, 2)
	f := newRelayFixture(t, true, func(ctx context.Context) { calls <- ctx }, grpc.MaxConcurrentStreams(limit))
	if err := f.check(""); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	for range limit {
		stream, err := healthpb.NewHealthClient(f.conn).Watch(ctx, &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	result := make(chan error, 1)
	go func() { result <- f.check("") }()
	for f.requests.Load() < limit+2 && f.ctx.Err() == nil {
		runtime.Gosched()
	}
	cancel()
	if err := <-result; err != nil {
		t.Fatal(err)
	}
	before, after := <-calls, <-calls
	first, _ := peer.FromContext(before)
	last, _ := peer.FromContext(after)
	if first.Addr.String() != last.Addr.String() {
		t.Error("the client was sent away")
	}
	if listener.ConnContext(before) != listener.ConnContext(after) {
		t.Error("the relay opened a second connection, which evades the limit of streams")
	}
}

func TestRelayServesManyCallsThatWaitForAStream(t *testing.T) {
	const clients, calls = 32, 200
	f := newRelayFixture(t, true, func(context.Context) {}, grpc.MaxConcurrentStreams(1))
	var running sync.WaitGroup
	for range clients {
		running.Go(func() {
			for i := range calls {
				if err := f.check(""); err != nil {
					t.Errorf("call %d: %v", i, err)
					return
				}
			}
		})
	}
	running.Wait()
}

func TestRelayRetriesACallThatAGoAwayOvertook(t *testing.T) {
	calls, release := make(chan context.Context, 2), make(chan struct{})
	// The limit of one stream holds the second call in the relay.
	f := newRelayFixture(t, true, func(ctx context.Context) {
		calls <- ctx
		select {
		case <-release:
		case <-ctx.Done():
		}
	}, grpc.MaxConcurrentStreams(1))
	results := make(chan error, 2)
	go func() { results <- f.check("") }()
	first := <-calls
	go func() { results <- f.check("") }()
	for f.requests.Load() < 2 && f.ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	listener.SendAway(first, 0)
	close(release)
	for range 2 {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}

func TestRelayBuffersLittleForAClientThatDoesNotRead(t *testing.T) {
	const messages, messageBytes = 128, 16 << 10
	sentAll := make(chan struct{})
	f := newRelayFixture(t, true, func(context.Context) {}, grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		for range messages {
			if err := stream.SendMsg(wrapperspb.Bytes(make([]byte, messageBytes))); err != nil {
				return err
			}
		}
		close(sentAll)
		return nil
	}))
	stream, err := f.conn.NewStream(f.ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/test.Source/Read")
	if err != nil {
		t.Fatal(err)
	}
	for i := range messages {
		if err := stream.RecvMsg(new(wrapperspb.BytesValue)); err != nil {
			t.Fatal(err)
		}
		if i > 0 {
			continue
		}
		select {
		case <-sentAll:
			t.Fatalf("the server sent %d bytes to a client that does not read", messages*messageBytes)
		case <-time.After(300 * time.Millisecond):
		}
	}
}

func TestProxyThatOffersOnlyH2MixesGRPCAndHTTP(t *testing.T) {
	f := newRelayFixture(t, true, func(ctx context.Context) {
		if _, ok := listener.TLSOf(ctx); !ok {
			t.Error("the call has no TLS state")
		}
	})
	transport := &http.Transport{Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) {
		config := f.tls.Clone()
		config.NextProtos = []string{"h2"}
		conn, err := tls.Dial("tcp", f.addr, config)
		return proxyConn{conn}, err
	}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	conn, err := transport.NewClientConn(f.ctx, "http", f.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const serving = "\x00\x00\x00\x00\x02\x08\x01"
	for _, c := range []struct{ contentType, want string }{{"application/grpc", serving}, {"application/json", "HTTP/2.0"}, {"application/grpc", serving}} {
		req, _ := http.NewRequestWithContext(f.ctx, http.MethodPost, "http://"+f.addr+healthpb.Health_Check_FullMethodName, bytes.NewReader(make([]byte, 5)))
		req.Header.Set("Content-Type", c.contentType)
		resp, err := conn.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		if body, err := io.ReadAll(resp.Body); err != nil || string(body) != c.want {
			t.Errorf("%s: %s, %q, %v", c.contentType, resp.Status, body, err)
		}
		resp.Body.Close()
	}
}

// proxyConn adds haproxy's limit of 100 streams to the settings that follow the preface.
type proxyConn struct{ net.Conn }

func (c proxyConn) Write(b []byte) (int, error) {
	const prefaceBytes, headerBytes = 24, 9
	out := b
	if bytes.HasPrefix(b, []byte("PRI ")) {
		limit := []byte{0, 3, 0, 0, 0, 100}
		out = slices.Insert(slices.Clone(b), prefaceBytes+headerBytes, limit...)
		out[prefaceBytes+2] += byte(len(limit))
	}
	_, err := c.Conn.Write(out)
	return len(b), err
}
