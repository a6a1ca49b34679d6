package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/health"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
)

const consolePut = "PUT /api/key?key=k&revision=0 HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\nContent-Length: 1000000\r\n\r\n"

// TestEachServerLimitsUnfinishedRequests checks that every path into the gateway counts its memory. Of several
// clients that stop in the middle of a request, some must then be disconnected.
func TestEachServerLimitsUnfinishedRequests(t *testing.T) {
	padding, token := strings.Repeat("~", 300<<10), strings.Repeat("~", 40<<10)
	const post = "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\n"
	const upgrade = "GET /v3/kv/put HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
		"Sec-Websocket-Version: 13\r\nSec-Websocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
	const settingsAck = "\x00\x00\x00\x04\x01\x00\x00\x00\x00"
	header := post + strings.Repeat("a:"+padding[:29]+"\n", 384) // since Go 1.27, net/http refuses more than 500 values
	body := post + "Content-Length: 1000000\r\n\r\n{\"value\":\"" + padding
	frame := string(binary.BigEndian.AppendUint64([]byte{0x81, 0xff}, 1<<20)) + "\x00\x00\x00\x00{\"value\":\"" + padding
	call := []string{":method", "POST", ":scheme", "https", ":path", pb.KV_Put_FullMethodName, ":authority", "a", "content-type", "application/grpc"}
	message := headerFrames(call) + dataFrames("\x00\x00\x10\x00\x00"+padding)
	scrape := []string{":method", "GET", ":scheme", "https", ":path", "/metrics", ":authority", "a"}
	h1, h2, both := []string{"http/1.1"}, []string{"h2"}, []string{"h2", "http/1.1"}
	for name, c := range map[string]struct {
		protocols []string // nil without TLS
		writes    []string
	}{
		"gRPC message":              {nil, []string{message}},
		"gRPC message with TLS":     {h2, []string{message}},
		"relayed gRPC message":      {both, []string{message}},
		"HTTP/2 scrape":             {both, []string{headerFrames(scrape), settingsAck}},
		"HTTP/1 header":             {nil, []string{header}},
		"HTTP/1 header with TLS":    {h1, []string{header}},
		"HTTP/1 header before body": {nil, []string{post + "Token: " + token + "\r\nContent-Length: 99999\r\n\r\n", `"` + token}},
		"JSON body":                 {nil, []string{body}},
		"JSON body with TLS":        {h1, []string{body}},
		"value in the console":      {nil, []string{consolePut + padding}},
		"WebSocket message":         {nil, []string{upgrade, frame}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Second) }) // net/http lingers on a connection with an unread body
				l := bufconn.Listen(bufferBytes)
				limit := int64(mib)
				if name == "HTTP/2 scrape" {
					limit = 2 * mib // one scrape must fit
				}
				e := &endpoint{Listener: numbered{socketLike{l}, new(atomic.Int64)}, secure: c.protocols != nil, plain: true, grpc: true, routes: apiRoutes}
				serveWith(t, e, limit, newAPIWithoutBackend(t))
				var closed atomic.Int32
				connect := func() net.Conn {
					conn, err := l.Dial()
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { conn.Close() })
					if c.protocols == nil {
						return conn
					}
					return tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: c.protocols})
				}
				for i := range 8 {
					conn := connect()
					go func() {
						io.Copy(io.Discard, conn)
						closed.Add(1)
					}()
					go func() {
						time.Sleep(time.Duration(i) * time.Second)
						for _, b := range c.writes {
							time.Sleep(time.Millisecond)
							io.WriteString(conn, b)
						}
					}()
				}
				time.Sleep(time.Minute)
				if closed.Load() == 0 || closed.Load() == 8 {
					t.Errorf("%d of 8 connections were closed", closed.Load())
				}
			})
		})
	}
}

// largeValue responds to each range with one value of 1 MiB.
type largeValue struct{ grpc.ClientConnInterface }

func (largeValue) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	reply.(*pb.RangeResponse).Kvs = []*mvccpb.KeyValue{{Value: make([]byte, 1<<20)}}
	return nil
}

// A response of the console that its client does not read must give way to an upload.
func TestUnreadConsoleResponseIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Second) }) // net/http lingers on a connection with an unread body
		page := console.New(console.Config{Writes: true, ValueBytesMax: 4 << 20}, console.Deps{Conn: largeValue{}})
		var released atomic.Bool
		l := bufconn.Listen(bufferBytes)
		serveWith(t, &endpoint{Listener: socketLike{l}, plain: true, grpc: true, routes: apiRoutes},
			1<<20,
			http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				page.ServeHTTP(w, r)
				if r.Method == http.MethodGet {
					released.Store(true)
				}
			}))
		for _, request := range []string{"GET /api/value?key=k HTTP/1.1\r\nHost: a\r\n\r\n", consolePut + strings.Repeat("~", 300<<10)} {
			conn, err := l.Dial()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			go io.WriteString(conn, request)
			time.Sleep(time.Minute)
		}
		if !released.Load() {
			t.Error("the gateway still holds the response")
		}
	})
}

func newAPIWithoutBackend(t *testing.T) http.Handler {
	api, err := httpapi.New(httpapi.Config{BodyBytesMax: 4 << 20, BodyObjectsMax: 1}, httpapi.Deps{
		Health: &health.Checks{}, NamesUsers: func() bool { return false },
		Metrics: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
	})
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", api)
	mux.Handle("/api/", console.New(console.Config{Writes: true, ValueBytesMax: 4 << 20}, console.Deps{}))
	return mux
}

// headerFrames returns the start of an HTTP/2 connection with the given names and values.
func headerFrames(fields []string) string {
	var block, out bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for field := range slices.Chunk(fields, 2) {
		encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	frames := http2.NewFramer(&out, nil)
	frames.WriteSettings(http2.Setting{ID: http2.SettingEnablePush}) // otherwise the port sets an expired deadline, which bufconn applies late
	frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1})
	for fragment := range slices.Chunk(block.Bytes(), 16<<10) {
		frames.WriteContinuation(1, false, fragment)
	}
	frames.WriteContinuation(1, true, nil)
	return http2.ClientPreface + out.String()
}

// dataFrames returns the frames that carry data on the first stream.
func dataFrames(data string) string {
	var out bytes.Buffer
	frames := http2.NewFramer(&out, nil)
	for frame := range slices.Chunk([]byte(data), 16<<10) {
		frames.WriteData(1, false, frame)
	}
	return out.String()
}
