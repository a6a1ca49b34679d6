package gatewayd

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/clock"
)

// Limits of the clients' gRPC server, those of etcd.
const (
	// requestOverheadBytes is what a message may have beyond a request.
	requestOverheadBytes = 512 << 10
	responseBytesMax     = math.MaxInt32

	// streamWorkers are goroutines that serve one call after another. A new goroutine grows
	// its stack first, which is a tenth of what a get costs; calls beyond them get one.
	streamWorkers = 512

	// metadataBytesMax is what a stream may hold beside its messages; gRPC would allow 16 MiB.
	metadataBytesMax = 64 << 10

	bufferBytes = 32 << 10
	// A client may have so much under way that was not read. The windows are fixed: gRPC
	// else finds its own by a ping behind every request.
	streamWindowBytes     = 1 << 20
	connectionWindowBytes = 2 << 20
	// greetingMax is how long a connection may take for the rest of HTTP/2's greeting,
	// which clients send at once; gRPC would hold a slow one for two minutes.
	greetingMax = 10 * time.Second
	// stopGrace is how long calls under way may take to end when the gateway
	// stops.
	stopGrace = time.Second
)

func newServer(c Config, e *rpc.Edge, serverCodec codec.Codec, workers uint32) *grpc.Server {
	return grpc.NewServer(
		grpc.Creds(listener.Credentials()),
		grpc.ForceServerCodecV2(serverCodec),
		grpc.UnaryInterceptor(e.Unary),
		grpc.StreamInterceptor(e.Stream),
		grpc.NumStreamWorkers(workers),
		grpc.ConnectionTimeout(greetingMax),
		grpc.MaxRecvMsgSize(c.RequestBytesMax+requestOverheadBytes),
		grpc.MaxSendMsgSize(responseBytesMax),
		grpc.MaxHeaderListSize(metadataBytesMax),
		grpc.MaxConcurrentStreams(c.ConcurrentStreamsMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: c.PingIntervalMin}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: c.KeepaliveInterval, Timeout: c.KeepaliveTimeout, MaxConnectionAge: c.ConnectionAgeMax}),
		grpc.ReadBufferSize(bufferBytes),
		grpc.WriteBufferSize(bufferBytes),
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connectionWindowBytes),
	)
}

// servers have the same services.
type servers []*grpc.Server

// RegisterService implements grpc.ServiceRegistrar.
func (all servers) RegisterService(desc *grpc.ServiceDesc, service any) {
	for _, s := range all {
		s.RegisterService(desc, service)
	}
}

// serve accepts clients until ctx ends. Then streams are ended, so that clients
// go elsewhere, and calls are given a moment.
func (f *face) serve(ctx context.Context) error {
	f.waitListed(ctx)
	failed := make(chan error, len(f.fronts))
	portsCtx, closePorts := context.WithCancel(ctx)
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer closePorts()
	for _, front := range f.fronts {
		accepting.Go(func() { failed <- fmt.Errorf("accept clients on %s: %w", front.Addr(), front.port.Run(portsCtx)) })
		accepting.Go(func() { f.server.Serve(front.port.GRPC) }) // ends when the server stops
		if front.web != nil {
			accepting.Go(func() { front.web.Serve(front.port.HTTP) })
		}
	}
	defer f.self.server.Stop()
	accepting.Go(func() { f.self.server.Serve(f.self.listener) })
	select {
	case err := <-failed:
		if ctx.Err() == nil {
			f.server.Stop()
			f.stopWeb(ctx)
			return err
		}
	case <-ctx.Done():
	}
	f.health.Shutdown()
	f.edge.Stop()
	f.stop()
	return ctx.Err()
}

// stop lets calls under way end, for a moment: first those that came as HTTP,
// which are gRPC calls too.
func (f *face) stop() {
	grace, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()
	f.stopWeb(grace)
	defer f.self.conn.Close() // locks need it to the end
	stop := context.AfterFunc(grace, func() { f.self.conn.Close(); f.server.Stop() })
	defer stop()
	f.server.GracefulStop()
}

// watchHealth says SERVING as long as a quorum answers, asking once per
// election timeout.
func (f *face) watchHealth(ctx context.Context) error {
	was := healthpb.HealthCheckResponse_NOT_SERVING
	for {
		next := clock.Next(f.election) // one round of the leader answers many gateways
		now := healthpb.HealthCheckResponse_SERVING
		if err := f.askQuorum(ctx); err != nil {
			now = healthpb.HealthCheckResponse_NOT_SERVING
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if now != was {
			f.log.Info("health", "status", now.String())
			f.health.SetServingStatus("", now)
			f.quorate.Store(now == healthpb.HealthCheckResponse_SERVING)
			was = now
		}
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// askQuorum fails when no read index is to be had within an election timeout.
func (f *face) askQuorum(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, f.election)
	defer cancel()
	_, _, err := f.index.Wait(ctx)
	return err
}
