package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/health"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

const (
	mib         = 1 << 20
	budgetBytes = 8 * mib
)

// path is a way into the gateway.
type path struct {
	protocols                   []string // nil without TLS
	json, unsized, socket, gzip bool
}

var paths = map[string]path{
	"gRPC":                  {},
	"gRPC with gzip":        {gzip: true},
	"relayed gRPC":          {protocols: []string{"h2", "http/1.1"}},
	"JSON":                  {json: true},
	"JSON without a length": {json: true, unsized: true},
	"WebSocket":             {json: true, socket: true},
	"JSON over HTTP/2":      {json: true, protocols: []string{"h2", "http/1.1"}},
}

// budgeted is a gateway with a small budget and a real watch hub. Its puts, transactions and ranges wait until release is
// closed. A put of the key "now" does not. The console shares its port.
type budgeted struct {
	t        *testing.T
	path     path
	budget   *flow.Budget
	listener *bufconn.Listener
	hub      *watch.Hub
	release  chan struct{}
	serving  atomic.Int64
	ports    atomic.Int64
	other    atomic.Int64 // the memory of the process apart from its clients
	metrics  *prometheus.Registry
	traffic  *codec.Traffic

	mu        sync.Mutex
	revisions []*buspb.Revision // from revision 1
}

// onEachPath runs a test on all paths, or with -short on plain gRPC and JSON.
func onEachPath(t *testing.T, test func(t *testing.T, g *budgeted)) {
	t.Helper()
	selected := paths
	if testing.Short() {
		selected = map[string]path{"gRPC": paths["gRPC"], "JSON": paths["JSON"]}
	}
	onPaths(t, selected, test)
}

// onPaths runs a test in simulated time. Afterwards all memory must be released.
func onPaths(t *testing.T, paths map[string]path, test func(t *testing.T, g *budgeted)) {
	// The race detector crashes if simulated timers fire on several threads (golang/go#78156).
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for name, p := range paths {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // timers and lingering connections end
				// A client of HTTP/2 holds a mutex while it writes, so simulated time would stop if a paced connection were full.
				buffer := bufferBytes
				if p.protocols != nil {
					buffer = 4 * mib
				}
				g := &budgeted{t: t, path: p, listener: bufconn.Listen(buffer), release: make(chan struct{})}
				g.start()
				t.Cleanup(func() {
					time.Sleep(time.Minute)
					held := g.budget.Usage().Held
					if held != 0 {
						t.Errorf("%d bytes remain after all clients have left", held)
					}
				})
				test(t, g)
			})
		})
	}
}

type noMembers struct{}

func (noMembers) View() cluster.View       { return cluster.View{} }
func (noMembers) Changed() <-chan struct{} { return nil }

func (g *budgeted) start() {
	log := slog.New(slog.DiscardHandler)
	c := testConfig()
	g.traffic = c.Codec.Traffic
	g.metrics = prometheus.NewRegistry()
	calls := rpc.NewMetrics(g.metrics, false)
	c.Edge = rpc.New(rpc.Config{Directory: noMembers{}, Metrics: calls})
	g.budget = flow.NewBudget(flow.Limits{
		Process: budgetBytes, Share: budgetBytes, Unsent: budgetBytes, Message: int64(c.MessageBytesMax), Other: g.other.Load,
	}, log)
	e := &endpoint{Listener: numbered{socketLike{g.listener}, &g.ports}, secure: g.path.protocols != nil, plain: true, grpc: true, routes: apiRoutes}
	l := &Listeners{all: []*endpoint{e}, budget: g.budget}
	certificate, err := transport.SelfCert(zap.NewNop(), g.t.TempDir(), []string{"localhost:1"}, 1)
	g.must(err)
	g.must(e.createPort(&certificate, l.budget, log))
	s, err := New(c, l)
	g.must(err)
	s.RegisterService(codec.Service("etcdserverpb.KV", []grpc.MethodDesc{
		codec.Unary("etcdserverpb.KV", "Put", func(ctx context.Context, r *codec.Request[pb.PutRequest, *pb.PutRequest]) (*codec.Response, error) {
			return g.serve(ctx, string(r.Msg.Key) != "now")
		}),
		codec.Unary("etcdserverpb.KV", "Txn", func(ctx context.Context, _ *codec.Request[pb.TxnRequest, *pb.TxnRequest]) (*codec.Response, error) {
			return g.serve(ctx, true)
		}),
		codec.Unary("etcdserverpb.KV", "Range", func(ctx context.Context, _ *codec.Request[pb.RangeRequest, *pb.RangeRequest]) (*codec.Response, error) {
			_, _ = g.serve(ctx, true) // never fails
			encoded, err := proto.Marshal(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: randomValue(mib / 4)}}})
			return &codec.Response{Parts: [][]byte{encoded}}, err
		}),
	}, nil), g)
	limits := watch.DefaultConfig()
	limits.RingBytesMax = mib
	g.hub = watch.New(limits, watch.Deps{
		Budget: g.budget, History: g.history, Floor: func() int64 { return 0 },
		Header: func(revision int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: revision} },
	})
	pb.RegisterWatchServer(s, g.hub)
	api, err := httpapi.New(httpapi.Config{BodyBytesMax: 4 * mib, BodyObjectsMax: mib}, httpapi.Deps{
		Conn: s.Conn(), Health: &health.Checks{}, NamesUsers: func() bool { return false },
	})
	g.must(err)
	routes := http.NewServeMux()
	routes.Handle("/", api)
	routes.Handle("/api/", console.New(console.Config{Writes: true, ValueBytesMax: mib}, console.Deps{Conn: s.Conn()}))
	s.Route(routes, nil, nil)
	calls.Expect(s.Services())
	run(g.t, s)
	ctx, cancel := context.WithCancel(context.Background())
	g.t.Cleanup(cancel)
	go g.hub.Run(ctx)
	g.must(g.hub.Accept(ctx, &buspb.Batch{}))
}

func (g *budgeted) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *budgeted) serve(ctx context.Context, waits bool) (*codec.Response, error) {
	if waits {
		g.serving.Add(1)
		defer g.serving.Add(-1)
		select {
		case <-g.release:
		case <-ctx.Done():
		}
	}
	return &codec.Response{}, nil
}

// write adds revisions with one value of the key "k" each.
func (g *budgeted) write(revisions, valueBytes int) {
	for range revisions {
		g.mu.Lock()
		revision := int64(len(g.revisions) + 1)
		kv, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte("k"), Value: randomValue(valueBytes), ModRevision: revision})
		g.revisions = append(g.revisions, &buspb.Revision{Revision: revision, Events: []*buspb.Event{{Key: []byte("k"), Kv: kv}}})
		batch := &buspb.Batch{PrevRevision: revision - 1, Revision: revision, Revisions: g.revisions[revision-1:]}
		g.mu.Unlock()
		g.must(errors.Join(err, g.hub.Accept(g.t.Context(), batch)))
	}
}

type chunks []*buspb.Revision

func (c *chunks) Recv() (*storepb.HistoryChunk, error) {
	first := (*c)[0]
	*c = (*c)[1:]
	return &storepb.HistoryChunk{Revisions: []*buspb.Revision{first}, Through: first.Revision}, nil
}

func (g *budgeted) history(_ context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return new(chunks(g.revisions[r.From-1 : r.To])), nil
}

// numbered gives each connection its own address, so that the gateway does not take it for its loopback connection.
type numbered struct {
	net.Listener
	ports *atomic.Int64
}

func (l numbered) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return addressed{conn, &net.TCPAddr{Port: int(l.ports.Add(1))}}, err
}

type addressed struct {
	net.Conn
	addr net.Addr
}

func (c addressed) RemoteAddr() net.Addr { return c.addr }

// stopping is a connection whose client stops sending after some bytes, or sends only 100 KiB per second.
type stopping struct {
	net.Conn
	client *client
}

func (s stopping) Write(b []byte) (int, error) {
	c := s.client
	if c.sendable.Add(-int64(len(b))) < 0 {
		select {
		case <-c.resume:
		case <-c.t.Context().Done():
			return 0, net.ErrClosed
		}
	}
	if c.slow.Load() {
		time.Sleep(time.Duration(len(b)) * time.Second / (100 << 10))
	}
	return s.Conn.Write(b)
}

// client has one connection, except with HTTP/1.
type client struct {
	*budgeted
	grpc *grpc.ClientConn
	http *http.Client
	// sendable is the number of bytes after which the client stops.
	sendable atomic.Int64
	resume   chan struct{} // closed when a stopped client continues
	slow     atomic.Bool
}

// client returns a client that has been served once.
func (g *budgeted) client() *client {
	c := g.newClient()
	g.must(c.put("now", nil))
	return c
}

func (g *budgeted) newClient() *client {
	c := &client{budgeted: g}
	c.sendable.Store(1 << 40)
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := g.listener.DialContext(ctx)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(g.t.Context(), func() { conn.Close() })
		if g.path.protocols != nil {
			conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: g.path.protocols})
		}
		return stopping{conn, c}, nil
	}
	if g.path.json {
		protocols := new(http.Protocols)
		protocols.SetUnencryptedHTTP2(g.path.protocols != nil) // dial has added TLS
		c.http = &http.Client{Transport: &http.Transport{
			Protocols: protocols, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) },
		}}
	} else {
		options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial), grpc.WithStaticStreamWindowSize(64 << 10)}
		if g.path.gzip {
			options = append(options, grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name)))
		}
		var err error
		c.grpc, err = grpc.NewClient("passthrough:///localhost", options...)
		g.must(err)
		g.t.Cleanup(func() { c.grpc.Close() })
	}
	return c
}

// post returns the body of a successful JSON request, and otherwise the status in the response.
func (c *client) post(route string, m proto.Message) (io.ReadCloser, error) {
	text, err := protojson.Marshal(m)
	if err != nil {
		return nil, err
	}
	if c.path.socket {
		return c.postInSocket(route, text)
	}
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, "http://localhost/v3/"+route, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	if c.path.unsized {
		r.ContentLength = -1
	}
	response, err := c.http.Do(r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	defer response.Body.Close()
	var failure jsonFailure
	err = json.NewDecoder(response.Body).Decode(&failure)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", response.Status, err)
	}
	return nil, failure.status()
}

// jsonFailure is the body of an error. A stream that has begun wraps it in the field error.
type jsonFailure struct {
	Code    codes.Code
	Message string
	Error   json.RawMessage
}

func (f jsonFailure) status() error {
	_ = json.Unmarshal(f.Error, &f) // fails unless the error is wrapped
	return status.Error(f.Code, f.Message)
}

// postInSocket is post for a WebSocket. The gateway must read the whole request, even if it refuses it.
func (c *client) postInSocket(route string, text []byte) (io.ReadCloser, error) {
	dialer := websocket.Dialer{NetDialContext: c.http.Transport.(*http.Transport).DialContext}
	conn, response, err := dialer.Dial("ws://localhost/v3/"+route, nil)
	if err != nil {
		return nil, err
	}
	response.Body.Close()
	written := make(chan error, 1)
	go func() { written <- conn.WriteMessage(websocket.TextMessage, text) }()
	_, first, err := conn.ReadMessage()
	var failure jsonFailure
	err = errors.Join(<-written, err, json.Unmarshal(first, &failure))
	if err == nil {
		err = failure.status()
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(first), websocket.JoinMessages(conn, "\n")), conn}, nil
}

func (c *client) call(method, route string, m proto.Message) error {
	if c.grpc != nil {
		return c.grpc.Invoke(c.t.Context(), method, m, &pb.PutResponse{})
	}
	body, err := c.post(route, m)
	if err != nil {
		return err
	}
	return body.Close()
}

func (c *client) put(key string, value []byte) error {
	return c.call(pb.KV_Put_FullMethodName, "kv/put", &pb.PutRequest{Key: []byte(key), Value: value})
}

// watch creates a watcher, and returns a function that reads the next response of its stream.
func (c *client) watch(r *pb.WatchCreateRequest) (next func() (*pb.WatchResponse, error), err error) {
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
	if c.grpc != nil {
		stream, err := pb.NewWatchClient(c.grpc).Watch(c.t.Context())
		if err != nil {
			return nil, err
		}
		_ = stream.Send(request) // Recv returns the error
		return stream.Recv, nil
	}
	body, err := c.post("watch", request)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(body)
	return func() (*pb.WatchResponse, error) {
		var line struct{ Result json.RawMessage }
		response := new(pb.WatchResponse)
		err := decoder.Decode(&line)
		if err != nil {
			return nil, err
		}
		return response, protojson.Unmarshal(line.Result, response)
	}, nil
}

// follow watches from a revision, and returns a function that reads all events up to another.
func (c *client) follow(from int64) func(last int64) error {
	next, err := c.watch(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: from})
	c.must(err)
	return func(last int64) error {
		for from <= last {
			r, err := next()
			if err != nil {
				return err
			}
			for _, ev := range r.Events {
				if ev.Kv.ModRevision != from {
					c.t.Fatal("expected revision " + strconv.FormatInt(from, 10))
				}
				from++
			}
		}
		return nil
	}
}
