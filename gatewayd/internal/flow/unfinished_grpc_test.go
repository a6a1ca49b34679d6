package flow

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// sink accepts puts and watch requests.
type sink struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
}

func (sink) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	return &pb.PutResponse{}, nil
}

func (sink) Watch(stream pb.Watch_WatchServer) error {
	for {
		_, err := stream.Recv()
		if err != nil {
			return err
		}
	}
}

// remote is a connection in memory that the listener does not take for the gateway's own.
type remote struct{ net.Conn }

func (remote) RemoteAddr() net.Addr { return &net.TCPAddr{Port: 1} }

// serveCounted runs a gRPC server whose connections u counts, and returns one connection to it.
func serveCounted(t *testing.T, u *Budget, register func(*grpc.Server)) net.Conn {
	s := grpc.NewServer(
		grpc.Creds(listener.Credentials(new(atomic.Int64), 0)), grpc.InTapHandle(BeginCall), grpc.ForceServerCodecV2(codec.NewCodec()),
		grpc.StaticStreamWindowSize(2*mib), grpc.StaticConnWindowSize(2*mib), grpc.ReadBufferSize(0),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: -1}),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			err := u.Received(ctx, req)
			if err != nil {
				return nil, err
			}
			return handler(ctx, req)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			return u.ServeStream(stream, func(counted grpc.ServerStream) error { return handler(srv, counted) })
		}))
	register(s)
	l := bufconn.Listen(mib)
	go s.Serve(GRPC(u.Listener(wrapping{l, func(conn net.Conn) net.Conn { return remote{conn} }})))
	t.Cleanup(s.Stop)
	conn, err := l.Dial()
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// rawClient writes HTTP/2 frames, and discards the responses.
type rawClient struct {
	*http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	id      uint32
}

func newRawClient(t *testing.T, u *Budget) *rawClient {
	conn := serveCounted(t, u, func(s *grpc.Server) {
		pb.RegisterKVServer(s, sink{})
		pb.RegisterWatchServer(s, sink{})
	})
	go io.Copy(io.Discard, conn)
	io.WriteString(conn, http2.ClientPreface)
	c := &rawClient{Framer: http2.NewFramer(conn, nil)}
	c.encoder = hpack.NewEncoder(&c.block)
	c.WriteSettings()
	return c
}

// call opens a stream with further names and values of headers, and sends data on it.
func (c *rawClient) call(method string, data []byte, end bool, fields ...string) {
	c.id += 1 + c.id%2
	c.block.Reset()
	fields = append([]string{":method", "POST", ":path", method, ":authority", "a", "content-type", "application/grpc"}, fields...)
	for field := range slices.Chunk(fields, 2) {
		c.encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	c.WriteHeaders(http2.HeadersFrameParam{StreamID: c.id, BlockFragment: c.block.Bytes(), EndHeaders: true})
	for frame := range slices.Chunk(data, frameBytesMax) {
		c.WriteData(c.id, false, frame)
	}
	if end {
		c.WriteData(c.id, true, nil)
	}
}

func framed(m proto.Message) []byte {
	b, _ := proto.Marshal(m)
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(b))), b...)
}

var (
	smallPut   = framed(&pb.PutRequest{Key: []byte("k")})
	largePut   = framed(&pb.PutRequest{Value: make([]byte, mib/2)})
	largeWatch = framed(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: make([]byte, mib/2)}}})
)

const put, watch = pb.KV_Put_FullMethodName, pb.Watch_Watch_FullMethodName

// excess returns the bytes that connections hold beyond their allowance, once the server is idle.
func (u *Budget) excess() int64 {
	synctest.Wait()
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.unfinished.total
}

func TestUnfinishedCallsAreCounted(t *testing.T) {
	for name, step := range map[string]func(c *rawClient){
		"partial messages":            func(c *rawClient) { c.call(put, largePut[:mib/2], false) },
		"messages without END_STREAM": func(c *rawClient) { c.call(put, largePut, false) },
		"second messages of streams":  func(c *rawClient) { c.call(watch, slices.Concat(largeWatch, largeWatch[:mib/2]), false) },
		"calls without a message": func(c *rawClient) {
			for range 32 {
				c.call(put, nil, false)
				c.call(watch, nil, false)
			}
		},
		"headers that HPACK expands": func(c *rawClient) {
			c.call(watch, largeWatch, false, slices.Repeat([]string{"padding", strings.Repeat("~", 2<<10)}, 256)...)
		},
		"partial messages among canceled calls": func(c *rawClient) {
			c.call(put, largePut[:mib/2], false)
			c.call(put, nil, false)
			c.WriteRSTStream(c.id, http2.ErrCodeCancel)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := unbudgeted(100 * mib)
				c := newRawClient(t, u)
				for range 8 {
					step(c)
				}
				held := u.excess()
				if held < 3*mib+mib/2 {
					t.Errorf("4 MiB count as %d bytes", held)
				}
			})
		})
	}
}

// Their clients are not at fault, and the Budget limits their number.
func TestAdmittedWindowsDoNotCountAsUnfinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := estimating()
		c := newRawClient(t, u)
		for range 100 {
			c.call(put, largePut[:u.WindowBytes()], false)
		}
		held := u.excess()
		if held > 0 {
			t.Errorf("the connection holds %d bytes", held)
		}
	})
}

func TestOldConnectionHoldsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		times int
		step  func(c *rawClient)
	}{
		"pings and window updates": {10_000, func(c *rawClient) {
			c.WritePing(false, [8]byte{})
			c.WriteWindowUpdate(0, 1)
		}},
		"small puts":      {3000, func(c *rawClient) { c.call(put, smallPut, true) }},
		"large puts":      {8, func(c *rawClient) { c.call(put, largePut, true) }},
		"watch requests":  {10_000, func(c *rawClient) { c.WriteData(1, false, framed(&pb.WatchRequest{})) }},
		"unknown methods": {100, func(c *rawClient) { c.call("/a/b", smallPut, true, "token", strings.Repeat("~", 5000)) }},
		"canceled calls": {8, func(c *rawClient) {
			c.call(put, largePut[:mib/2], false)
			c.WriteRSTStream(c.id, http2.ErrCodeCancel)
			c.call(watch, slices.Concat(largeWatch, largeWatch[:mib/2]), false)
			c.WriteRSTStream(c.id, http2.ErrCodeCancel)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := unbudgeted(100 * mib)
				client := newRawClient(t, u)
				client.call(watch, nil, false) // stays open
				for range c.times {
					c.step(client)
					synctest.Wait()
				}
				held := u.excess()
				if held > 0 {
					t.Errorf("the connection holds %d bytes", held)
				}
			})
		})
	}
}

// A client learns of a refusal only after it has sent a window of its message.
func TestRemainsOfARefusedCallAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unbudgeted(100 * mib)
		c := newRawClient(t, u)
		c.call(put, binary.BigEndian.AppendUint32([]byte{0}, 100*mib), false)
		synctest.Wait()
		for range mib / frameBytesMax {
			c.WriteData(c.id, false, make([]byte, frameBytesMax))
		}
		time.Sleep(silenceMin)
		held := u.excess()
		if held > 0 {
			t.Errorf("the idle connection holds %d bytes", held)
		}
	})
}

func TestUnreadResponseToACompressedRequestIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unbudgeted(mib)
		value := make([]byte, mib)
		rand.Read(value)
		conn := serveCounted(t, u, func(s *grpc.Server) {
			s.RegisterService(codec.Service("a", []grpc.MethodDesc{
				codec.Unary("a", "b", func(ctx context.Context, _ *codec.Request[pb.PutRequest, *pb.PutRequest]) (*codec.Response, error) {
					r := &codec.Response{Parts: [][]byte{value}}
					u.Claim(ctx).Attach(r)
					return r, nil
				}),
			}, nil), nil)
		})
		client, err := grpc.NewClient("passthrough:///a", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil }))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		stream, err := client.NewStream(t.Context(), &grpc.StreamDesc{}, "/a/b", grpc.UseCompressor(gzip.Name))
		if err != nil {
			t.Fatal(err)
		}
		stream.SendMsg(&pb.PutRequest{Key: []byte("k")})
		synctest.Wait()
		unread := u.unsent()
		client.Close()
		synctest.Wait()
		if unread != mib || u.unsent() != 0 {
			t.Errorf("the response counts as %d bytes, and as %d after its client has left", unread, u.unsent())
		}
	})
}
