package server

import (
	"context"
	"math"
	"time"

	"google.golang.org/grpc"
	_ "google.golang.org/grpc/encoding/gzip" // etcd accepts compressed requests
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/tap"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

const (
	// streamWorkers is the number of goroutines that serve one call after another. Further calls get a new goroutine,
	// which spends a tenth of the cost of a get on growing its stack.
	streamWorkers = 512
	bufferBytes   = 32 << 10
	// The flow-control windows are fixed, because gRPC would otherwise measure them with a ping after every request.
	// The budget determines that of a stream.
	connectionWindowBytes = 2 << 20
	// handshakeMax limits the HTTP/2 handshake.
	handshakeMax = 2 * time.Minute
)

// newGRPCServer returns a gRPC server with etcd's limits and the given further options. Unlike etcd, it permits pings on a
// connection without streams, which jetcd and dotnet-etcd send by default.
func newGRPCServer(c Config, options ...grpc.ServerOption) *grpc.Server {
	return grpc.NewServer(append(options,
		grpc.Creds(listener.Credentials(&c.Edge.Connections, c.ConnectionAgeMax)),
		grpc.ForceServerCodecV2(c.Codec),
		grpc.InTapHandle(c.beginCall),
		grpc.UnaryInterceptor(c.interceptUnary),
		grpc.StreamInterceptor(c.interceptStream),
		grpc.ConnectionTimeout(handshakeMax),
		grpc.MaxRecvMsgSize(c.MessageBytesMax),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.MaxConcurrentStreams(c.ConcurrentStreamsMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: c.PingIntervalMin, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: c.KeepaliveInterval, Timeout: c.KeepaliveTimeout}),
		grpc.WriteBufferSize(bufferBytes),
		grpc.StaticStreamWindowSize(int32(c.budget.WindowBytes())),
		grpc.StaticConnWindowSize(connectionWindowBytes),
	)...)
}

// beginCall sees the headers of each call. The age limit applies only to clientv3 without a proxy. etcd sends no GOAWAY
// while it runs, and some clients, such as RabbitMQ's, drop all their calls when they receive one.
func (c *Config) beginCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	if c.ConnectionAgeMax > 0 {
		listener.NoteCall(ctx, rpc.Resumes(ctx) && !listener.Proxied(ctx))
	}
	return flow.BeginCall(ctx, info)
}

// interceptUnary counts the memory of a request, and passes it to the Edge.
func (c *Config) interceptUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	err := c.budget.Received(ctx, req)
	if err != nil {
		return nil, err
	}
	return c.Edge.Unary(ctx, req, info, handler)
}

// interceptStream counts the memory of a stream, and passes it to the Edge.
func (c *Config) interceptStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	return c.budget.ServeStream(stream, func(counted grpc.ServerStream) error { return c.Edge.Stream(srv, counted, info, handler) })
}
