package daemons

import (
	"errors"
	"net"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
)

// TestHostileClients: the gateway refuses each with a clear error, and still serves a valid request.
func TestHostileClients(t *testing.T) {
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.RequestBytesMax = 1 << 20 })
	conn := g.conn(t)
	kv := etcdserverpb.NewKVClient(conn)
	large := &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, 8<<20)}
	for name, option := range map[string]grpc.CallOption{
		"a message that is too large": grpc.EmptyCallOption{},
		"a compressed large message":  grpc.UseCompressor(gzip.Name),
	} {
		if _, err := kv.Put(testContext(t), large, option); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("%s: %v", name, err)
		}
	}
	padded := metadata.AppendToOutgoingContext(testContext(t), "padding", strings.Repeat("x", 64<<10))
	if _, err := kv.Range(padded, &etcdserverpb.RangeRequest{Key: []byte("k")}); !strings.Contains(status.Convert(err).Message(), "header list size") {
		t.Errorf("64 KiB of metadata: %v", err)
	}
	t.Run("too many pings", func(t *testing.T) { pingTooOften(t, g) })
	t.Run("garbage", func(t *testing.T) { sendGarbage(t, g) })
	if _, err := kv.Put(testContext(t), &etcdserverpb.PutRequest{Key: []byte("k")}); err != nil {
		t.Errorf("a good client: %v", err)
	}
}

func pingTooOften(t *testing.T, g *gateway) {
	framer := openHTTP2(t, g)
	go func() {
		for range 100 {
			if framer.WritePing(false, [8]byte{}) != nil {
				return
			}
		}
	}()
	for {
		f, err := framer.ReadFrame()
		if err != nil {
			t.Fatalf("closed without a GOAWAY: %v", err)
		}
		if away, ok := f.(*http2.GoAwayFrame); ok {
			if away.ErrCode != http2.ErrCodeEnhanceYourCalm || string(away.DebugData()) != "too_many_pings" {
				t.Errorf("GOAWAY with %v %q", away.ErrCode, away.DebugData())
			}
			return
		}
	}
}

// sendGarbage sends invalid frames after the HTTP/2 preface.
func sendGarbage(t *testing.T, g *gateway) {
	c := g.rawConn(t)
	if _, err := c.Write([]byte(http2.ClientPreface + strings.Repeat("\xff", 1<<16))); err != nil && !errors.Is(err, net.ErrClosed) {
		return // refused already
	}
	buf := make([]byte, 1<<10)
	for {
		if _, err := c.Read(buf); err != nil {
			if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
				t.Error("the connection is kept")
			}
			return
		}
	}
}
