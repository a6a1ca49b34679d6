package server

import (
	"context"
	"math"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
)

const (
	// loopbackBytes is the buffer size of the loopback connection.
	loopbackBytes = 256 << 10
	// loopbackWindowBytes limits the responses that wait in the loopback connection for the reader of one stream.
	loopbackWindowBytes = 64 << 10
)

// loopback is a second gRPC server with an in-memory connection to it. JSON requests, locks, elections and the
// console use the connection, so they pass the same interceptors as every client.
type loopback struct {
	server   *grpc.Server
	listener *bufconn.Listener
	conn     *grpc.ClientConn
}

func newLoopback(c Config) (*loopback, error) {
	l := bufconn.Listen(loopbackBytes)
	conn, err := grpc.NewClient("passthrough:///self",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		// A call that may be retried keeps a copy of its request.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxRetryRPCBufferSize(0), grpc.ForceCodecV2(codec.NewCodec())),
		grpc.WithStaticStreamWindowSize(loopbackWindowBytes), grpc.WithStaticConnWindowSize(connectionWindowBytes),
		grpc.WithUnaryInterceptor(forwardUnary), grpc.WithStreamInterceptor(forwardStream),
		grpc.WithNoProxy(), grpc.WithDisableServiceConfig(),
	)
	// All callers share the connection. With the limit for clients, waiting Lock calls could block the Unlock.
	c.ConcurrentStreamsMax = math.MaxUint32
	c.ConnectionAgeMax = 0 // these streams cannot move
	return &loopback{newGRPCServer(c, grpc.ReadBufferSize(bufferBytes)), l, conn}, err
}

func forwardUnary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return invoke(flow.Forward(ctx), method, req, reply, conn, opts...)
}

func forwardStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(flow.Forward(ctx), desc, conn, method, opts...)
}
