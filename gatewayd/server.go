package gatewayd

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc"
	_ "google.golang.org/grpc/encoding/gzip" // etcd accepts compressed requests
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/keepalive"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// Limits of the clients' gRPC server, those of etcd.
const (
	// requestOverheadBytes is what a message may have beyond a request.
	requestOverheadBytes = 512 << 10
	responseBytesMax     = math.MaxInt32

	// streamWorkers are goroutines that serve one call after another. A new goroutine grows
	// its stack first, which is a tenth of what a get costs; calls beyond them get one.
	streamWorkers = 512

	// metadataBytesMax limits the headers of a call.
	metadataBytesMax = 16 << 20

	bufferBytes = 32 << 10
	// A client may have so much under way that was not read. The windows are fixed: gRPC
	// else finds its own by a ping behind every request.
	streamWindowBytes     = 1 << 20
	connectionWindowBytes = 2 << 20
	// greetingMax is how long a connection may take for the HTTP/2 handshake.
	greetingMax = 2 * time.Minute
	// stopGrace is how long calls under way may take to end when the gateway
	// stops.
	stopGrace = time.Second
)

// newServer returns a gRPC server whose limits are no stricter than etcd's. Unlike etcd, it permits pings on a connection
// without streams, which jetcd and dotnet-etcd send by default.
func newServer(c Config, e *rpc.Edge, serverCodec codec.Codec, workers uint32) *grpc.Server {
	return grpc.NewServer(
		grpc.Creds(listener.Credentials(&e.Connections)),
		grpc.ForceServerCodecV2(serverCodec),
		grpc.InTapHandle(flow.HoldMetadata),
		grpc.UnaryInterceptor(e.Unary),
		grpc.StreamInterceptor(e.Stream),
		grpc.NumStreamWorkers(workers),
		grpc.ConnectionTimeout(greetingMax),
		grpc.MaxRecvMsgSize(c.RequestBytesMax+requestOverheadBytes),
		grpc.MaxSendMsgSize(responseBytesMax),
		grpc.MaxHeaderListSize(metadataBytesMax),
		grpc.MaxConcurrentStreams(c.ConcurrentStreamsMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: c.PingIntervalMin, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: c.KeepaliveInterval, Timeout: c.KeepaliveTimeout, MaxConnectionAge: c.ConnectionAgeMax}),
		grpc.ReadBufferSize(bufferBytes),
		grpc.WriteBufferSize(bufferBytes),
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connectionWindowBytes),
	)
}

// attachServers gives a gRPC server to each listener that serves gRPC, and returns the servers.
//
// etcd serves a TLS port that gRPC shares with HTTP through net/http, where its --grpc-keepalive flags have no effect.
// Such listeners therefore get a server that accepts pings at any rate and sends none.
func attachServers(fronts []*front, c Config, e *rpc.Edge, serverCodec codec.Codec) (all servers) {
	messageBytesMax := int64(c.RequestBytesMax + requestOverheadBytes)
	byKind := make(map[bool]*grpc.Server)
	for _, f := range fronts {
		f.unfinished.Accommodate(messageBytesMax)
		if !f.grpc {
			continue
		}
		shared, config := f.sharesTLS(), c
		if shared {
			config.PingIntervalMin, config.KeepaliveInterval = -1, math.MaxInt64 // 0 would select gRPC's defaults
		}
		if byKind[shared] == nil {
			byKind[shared] = newServer(config, e, serverCodec, streamWorkers)
			all = append(all, byKind[shared])
		}
		f.server, f.calls = byKind[shared], flow.GRPC(f.port.GRPC, metadataBytesMax, messageBytesMax)
	}
	return all
}

// servers have the same services.
type servers []*grpc.Server

// RegisterService implements grpc.ServiceRegistrar.
func (all servers) RegisterService(desc *grpc.ServiceDesc, service any) {
	for _, s := range all {
		s.RegisterService(desc, service)
	}
}

// each calls f for all servers concurrently, and waits for the calls.
func (all servers) each(f func(*grpc.Server)) {
	var calls sync.WaitGroup
	for _, s := range all {
		calls.Go(func() { f(s) })
	}
	calls.Wait()
}

// clientServer runs the gRPC and HTTP servers on the gateway's listeners.
type clientServer struct {
	fronts   []*front
	grpc     servers
	loopback *loopback
	edge     *rpc.Edge
	health   *health.Server
	// waitRegistered delays the first client until the gateway is in the member list.
	waitRegistered func(context.Context)
	auth           *initialAuth
}

// run accepts clients until ctx ends. It then ends all streams, so that their clients fail over, and stops the servers.
func (s *clientServer) run(ctx context.Context) error {
	if err := s.auth.enable(ctx); err != nil {
		s.loopback.server.Stop()
		s.stop()
		return err
	}
	s.waitRegistered(ctx)
	failed := make(chan error, len(s.fronts))
	portsCtx, closePorts := context.WithCancel(ctx)
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer closePorts()
	for _, front := range s.fronts {
		front.accept()
		context.AfterFunc(portsCtx, func() { _ = front.Close() })
		accepting.Go(func() { failed <- fmt.Errorf("accept clients on %s: %w", front.Addr(), front.accepted()) })
		if front.server != nil {
			accepting.Go(func() { front.server.Serve(front.calls) }) // ends when the server stops
		}
		if front.web != nil {
			accepting.Go(func() { flow.ServeHTTP(front.web, front.port.HTTP) })
		}
	}
	defer s.loopback.server.Stop()
	accepting.Go(func() { s.loopback.server.Serve(s.loopback.listener) })
	select {
	case err := <-failed:
		if ctx.Err() == nil {
			s.abort()
			s.stopHTTP(ctx)
			return err
		}
	case <-ctx.Done():
	}
	s.health.Shutdown()
	s.edge.Stop()
	s.stop()
	return ctx.Err()
}

// stop gives calls in flight stopGrace to finish. HTTP requests come first, because they make gRPC calls.
func (s *clientServer) stop() {
	grace, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()
	s.stopHTTP(grace)
	defer s.loopback.conn.Close() // locks need it to the end
	stop := context.AfterFunc(grace, s.abort)
	defer stop()
	s.grpc.each((*grpc.Server).GracefulStop)
}

// abort closes all connections, and stops the gRPC servers of the listeners.
func (s *clientServer) abort() {
	s.loopback.conn.Close()
	for _, front := range s.fronts {
		front.port.Disconnect()
	}
	s.grpc.each((*grpc.Server).Stop)
}

// stopHTTP waits for HTTP requests in flight, and closes their connections when ctx ends.
func (s *clientServer) stopHTTP(ctx context.Context) {
	for _, front := range s.fronts {
		if front.web != nil && front.web.Shutdown(ctx) != nil {
			front.web.Close()
		}
	}
}
