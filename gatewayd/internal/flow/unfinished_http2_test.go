package flow

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const responseBytes = 100 << 10

// rawClient writes frames to a gRPC server with a method Unary, and a method Echo that responds to each message.
// It grants the server no window for responses.
type rawClient struct {
	*http2.Framer
	unfinished *Unfinished
	unsent     *Unsent
}

func newRawClient(t *testing.T) rawClient {
	c := rawClient{unfinished: &Unfinished{BytesMax: 1 << 30, Log: slog.New(slog.DiscardHandler)}, unsent: newUnsent()}
	server := grpc.NewServer(grpc.Creds(listener.Credentials(new(atomic.Int64))), grpc.InTapHandle(HoldMetadata),
		grpc.ForceServerCodecV2(codec.NewCodec()), grpc.StaticStreamWindowSize(mib))
	unary := func(ctx context.Context, _ *codec.Request[emptypb.Empty, *emptypb.Empty]) (*codec.Response, error) {
		r := responseOf(responseBytes)
		c.unsent.Claim(ctx).Attach(r)
		return r, nil
	}
	echo := func(_ any, stream grpc.ServerStream) error {
		for stream.RecvMsg(new(emptypb.Empty)) == nil {
			r := responseOf(responseBytes)
			c.unsent.AttachChunk(stream.Context(), r)
			stream.SendMsg(r)
		}
		return nil
	}
	server.RegisterService(codec.Service("s", []grpc.MethodDesc{codec.Unary("s", "Unary", unary)},
		[]grpc.StreamDesc{{StreamName: "Echo", Handler: echo, ClientStreams: true, ServerStreams: true}}), struct{}{})
	l := bufconn.Listen(1<<10 + 1) // frames arrive in pieces
	remote := wrapping{l, func(conn net.Conn) net.Conn { return addressed{conn, 1} }}
	go server.Serve(GRPC(c.unfinished.Listener(remote), 16*mib, 4*mib))
	t.Cleanup(server.Stop)
	conn, err := l.Dial()
	if err != nil {
		t.Fatal(err)
	}
	go io.Copy(io.Discard, conn)
	io.WriteString(conn, http2.ClientPreface)
	c.Framer = http2.NewFramer(conn, nil)
	c.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize})
	return c
}

// headerBlock encodes the headers of a call with further names and values.
func headerBlock(method string, more ...string) []byte {
	var b bytes.Buffer
	encoder := hpack.NewEncoder(&b)
	all := append([]string{":method", "POST", ":path", "/s/" + method, ":authority", "a", "content-type", "application/grpc"}, more...)
	for field := range slices.Chunk(all, 2) {
		encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	return b.Bytes()
}

func (c rawClient) headers(id uint32, block []byte, end bool) {
	c.WriteHeaders(http2.HeadersFrameParam{StreamID: id})
	for fragment := range slices.Chunk(block, frameBytesMax) {
		c.WriteContinuation(id, false, fragment)
	}
	c.WriteContinuation(id, end, nil)
}

func (c rawClient) data(id uint32, b []byte, frameBytes int) {
	for frame := range slices.Chunk(b, frameBytes) {
		c.WriteDataPadded(id, false, frame, make([]byte, 3))
	}
}

// message returns a gRPC message of about the given size, with one unknown field.
func message(size int) []byte {
	body := append(binary.AppendUvarint([]byte{0x0a}, uint64(size)), make([]byte, size)...)
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(body))), body...)
}

func (c rawClient) held() int64 {
	synctest.Wait()
	c.unfinished.mu.Lock()
	defer c.unfinished.mu.Unlock()
	return c.unfinished.total
}

func TestUnfinishedCallsAreCounted(t *testing.T) {
	const size, frame = 500 << 10, frameBytesMax - 4
	open := func(c rawClient, method string) { c.headers(1, headerBlock(method), true) }
	reset := func(c rawClient) { c.WriteRSTStream(1, http2.ErrCodeCancel) }
	for name, test := range map[string]struct{ begin, finish func(rawClient) }{ // without finish, the memory stays
		"a header": {begin: func(c rawClient) { c.headers(1, headerBlock("Unary", "a", strings.Repeat("~", size)), false) }},
		"the buffer of a header": {begin: func(c rawClient) {
			c.headers(1, headerBlock("Unknown", "a", strings.Repeat("~", size)), true)
		}},
		"fields of one byte": {begin: func(c rawClient) {
			c.headers(1, headerBlock("Unary", slices.Repeat([]string{"a", "b"}, 20_000)...), false)
		}},
		"repeated metadata": {func(c rawClient) {
			c.headers(1, headerBlock("Echo", slices.Repeat([]string{"a-bin", strings.Repeat("A", 3000)}, 300)...), true)
		}, reset},
		"a message": {func(c rawClient) { open(c, "Unary"); c.data(1, message(size)[:size], frame) }, reset},
		"a message in small frames": {
			func(c rawClient) { open(c, "Unary"); c.data(1, message(size)[:size/3], 1<<10+1) }, reset,
		},
		"a call without its end": {
			func(c rawClient) { open(c, "Unary"); c.data(1, message(size), frame) },
			func(c rawClient) { c.WriteData(1, true, nil) },
		},
		"a later message of a stream": {
			func(c rawClient) { open(c, "Echo"); c.data(1, append(message(1), message(size)[:size]...), frame) },
			func(c rawClient) {
				c.data(1, message(size)[size:], 1)
				synctest.Wait()
				c.WriteWindowUpdate(1, mib)
			},
		},
		"a compressed message": {func(c rawClient) {
			c.headers(1, headerBlock("Unary", "grpc-encoding", "gzip"), true)
			c.data(1, compressed(message(size)), frame)
		}, reset},
		"calls without messages": {
			func(c rawClient) {
				for i := range uint32(2 * callsFree) {
					c.headers(2*i+1, headerBlock("Unary"), true)
				}
			},
			func(c rawClient) {
				for i := range uint32(2 * callsFree) {
					c.WriteData(2*i+1, true, nil)
				}
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newRawClient(t)
				test.begin(c)
				if held := c.held(); held < size*3/4 {
					t.Errorf("only %d bytes are counted", held)
				}
				if test.finish == nil {
					return
				}
				test.finish(c)
				if held := c.held(); held != 0 {
					t.Errorf("%d bytes are still counted", held)
				}
			})
		})
	}
}

func TestCompressedMessageCountsWithItsOriginalSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100 << 10
		c, random := newRawClient(t), message(size)
		_, _ = rand.Read(random[2*prefixBytes:]) // it never fails
		c.headers(1, headerBlock("Unary", "grpc-encoding", "gzip"), true)
		zipped := compressed(random)
		c.data(1, zipped[:len(zipped)-2], frameBytesMax/2)
		c.data(1, zipped[len(zipped)-2:], 1) // the trailer spans three frames
		held := c.held()
		if held < size || held > 3*size {
			t.Errorf("%d bytes are counted", held)
		}
	})
}

// compressed returns a gRPC message with gzip.
func compressed(message []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(message[prefixBytes:])
	w.Close()
	return append(binary.BigEndian.AppendUint32([]byte{1}, uint32(b.Len())), b.Bytes()...)
}

func TestCompressedResponseCountsUntilItIsSent(t *testing.T) {
	for method, messages := range map[string]int{"Unary": 1, "Echo": 3} {
		for name, finish := range map[string]func(rawClient){
			"read":     func(c rawClient) { c.WriteWindowUpdate(1, mib) },
			"canceled": func(c rawClient) { c.WriteRSTStream(1, http2.ErrCodeCancel) },
		} {
			t.Run(method+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newRawClient(t)
					c.headers(1, headerBlock(method, "grpc-encoding", "gzip"), true)
					c.WriteData(1, true, bytes.Repeat(compressed(message(1)), messages))
					synctest.Wait()
					if bytes, _ := c.unsent.counts(); bytes != responseBytes+1 {
						t.Errorf("%d unread bytes are counted, want the last response", bytes)
					}
					finish(c)
					synctest.Wait()
					if bytes, _ := c.unsent.counts(); bytes != 0 {
						t.Errorf("%d bytes are still counted", bytes)
					}
				})
			})
		}
	}
}
