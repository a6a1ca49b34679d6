package flow

import (
	"context"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// openingBytes estimates the memory of a request that waits for its first message, without its headers.
	openingBytes = 8 << 10
	// A message explains framingBytes, and one further byte for each framingDivisor of its own.
	framingBytes, framingDivisor = 64, 128
	// replyBytesMax limits the pings and window updates that one write of the server explains.
	replyBytesMax = 256
	// overheadBytesMax limits the overhead that a connection may save for later bytes.
	overheadBytesMax = 32 << 10
)

// GRPC returns the listener for a gRPC server that buffers at most callBytesMax for one call. It counts the unfinished
// requests on connections that come from Unfinished.Listener. The server must also use BeginCall, Received and CountStream.
func GRPC(l net.Listener, callBytesMax int64) net.Listener {
	return wrapping{l, func(conn net.Conn) net.Conn {
		return &grpcConn{Conn: conn, intake: intakeOf(conn), callBytesMax: callBytesMax}
	}}
}

// grpcConn counts the bytes that a gRPC server has read, minus the messages that its handlers have received.
//
// Other bytes never become a message: headers, framing, pings, window updates, and the remains of canceled calls.
// Each has a cause that the server sees, and each cause adds a generous estimate to overhead. The count of an old
// connection therefore does not creep up. Overhead never cancels bytes that may belong to an unfinished unary call. It
// can cancel a partial message of a watch or keep-alive stream, but only while the client causes other traffic.
type grpcConn struct {
	net.Conn
	intake       *intake
	callBytesMax int64

	mu       sync.Mutex
	pending  int64 // bytes that neither a message nor overhead has explained
	overhead int64 // not yet subtracted from pending
	unary    int64 // calls that wait for their only message
	opening  int64 // memory of the calls that wait for their first message
	counted  int64 // in intake
}

// NetConn implements the contract of listener.Find.
func (c *grpcConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *grpcConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.unlock()
	c.pending += int64(n)
	return n, err
}

// Write implements net.Conn.
func (c *grpcConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.overhead += min(2*int64(len(b)), replyBytesMax)
	c.unlock()
	return c.Conn.Write(b)
}

// Close implements net.Conn. A relayed connection can end before its socket does.
func (c *grpcConn) Close() error {
	c.mu.Lock()
	c.intake.add(-c.counted)
	c.intake = nil
	c.mu.Unlock()
	return c.Conn.Close()
}

// unlock subtracts the overhead, passes the new count to the intake, and unlocks c.
func (c *grpcConn) unlock() {
	explained := min(c.overhead, max(c.pending-c.unary*c.callBytesMax, 0))
	c.pending -= explained
	c.overhead -= explained
	if c.unary == 0 {
		c.overhead = min(c.overhead, overheadBytesMax)
	}
	c.intake.add(c.pending + c.opening - c.counted)
	c.counted = c.pending + c.opening
	c.mu.Unlock()
}

// call is the part of a gRPC call in the counts of its connection. The connection's mutex guards the counts.
type call struct {
	conn           *grpcConn
	unary, opening int64
	stop           func() bool // keeps abandon from running
}

type callKey struct{}

// BeginCall is a tap.ServerInHandle that counts a call until its first message has arrived. Large metadata counts until
// the call ends. The bytes of the connection do not show its size, because HPACK can repeat 4 KiB with one byte.
func BeginCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	conn, ok := listener.Find[*grpcConn](listener.ConnOf(ctx).NetConn())
	if !ok {
		return ctx, nil
	}
	header := headerBytes(info.Header)
	c := &call{conn: conn, unary: 1, opening: openingBytes}
	if header > headerBytesFree {
		context.AfterFunc(ctx, Hold(ctx, header))
	} else {
		c.opening += header
	}
	conn.mu.Lock()
	defer conn.unlock()
	conn.unary++
	conn.opening += c.opening
	conn.overhead += header
	c.stop = context.AfterFunc(ctx, c.abandon)
	return context.WithValue(ctx, callKey{}, c), nil
}

// Received reports that the unary call ctx has received its request m.
func Received(ctx context.Context, m any) {
	c, ok := ctx.Value(callKey{}).(*call)
	if ok {
		c.stop()
		c.receive(m)
	}
}

// CountStream returns a stream that reports the messages that it receives.
func CountStream(stream grpc.ServerStream, info *grpc.StreamServerInfo) grpc.ServerStream {
	c, ok := stream.Context().Value(callKey{}).(*call)
	if !ok {
		return stream
	}
	if info.IsClientStream { // it may stay without a message forever
		c.conn.mu.Lock()
		defer c.conn.unlock()
		c.conn.unary -= c.unary
		c.unary = 0
	}
	return countedStream{stream, c}
}

type countedStream struct {
	grpc.ServerStream
	call *call
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.call.receive(m)
	}
	return err
}

func (c *call) receive(m any) {
	var size int
	switch m := m.(type) {
	case codec.Decoded:
		_, size = m.Decoded()
	case proto.Message:
		size = proto.Size(m)
	}
	c.explain(int64(size), framingBytes+int64(size)/framingDivisor)
}

// abandon runs when a call ends that may have received a part of a message. The client of a refused call sends until it
// has the status, so abandon repeats its estimate for the bytes that are on their way.
func (c *call) abandon() {
	c.explain(0, c.conn.callBytesMax)
	time.AfterFunc(silenceMin, func() { c.explain(0, c.conn.callBytesMax) })
}

// explain removes a message and the call itself from the counts, and adds to the overhead.
func (c *call) explain(message, overhead int64) {
	conn := c.conn
	conn.mu.Lock()
	defer conn.unlock()
	conn.pending = max(conn.pending-message, 0)
	conn.overhead += overhead
	conn.unary -= c.unary
	conn.opening -= c.opening
	c.unary, c.opening = 0, 0
}
