package gatewayd_test

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
)

// TestHostileClients: each gets a clear refusal, and a good client beside them is
// served.
func TestHostileClients(t *testing.T) {
	w := newWorld(t, 1)
	g := w.gateway(t, func(c *gatewayd.Config) { c.RequestBytesMax = 1 << 20 })
	if err := g.Ready(soon(t)); err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient("passthrough:///"+g.Addrs()[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	kv := etcdserverpb.NewKVClient(conn)
	large := &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, 8<<20)}
	for name, option := range map[string]grpc.CallOption{
		"a message that is too large": grpc.EmptyCallOption{},
		"one that is when unpacked":   grpc.UseCompressor(gzip.Name),
	} {
		if _, err := kv.Put(soon(t), large, option); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("%s: %v", name, err)
		}
	}
	padded := metadata.AppendToOutgoingContext(soon(t), "padding", strings.Repeat("x", 1<<20))
	if _, err := kv.Range(padded, &etcdserverpb.RangeRequest{Key: []byte("k")}); !strings.Contains(status.Convert(err).Message(), "header list size") {
		t.Errorf("a megabyte of metadata: %v", err)
	}
	t.Run("too many pings", func(t *testing.T) { pingTooOften(t, g.Addrs()[0]) })
	t.Run("garbage", func(t *testing.T) { sendGarbage(t, g.Addrs()[0]) })
	if _, err := kv.Put(soon(t), &etcdserverpb.PutRequest{Key: []byte("k")}); err != nil {
		t.Errorf("a good client: %v", err)
	}
}

func rawConn(t *testing.T, addr string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	return c
}

func pingTooOften(t *testing.T, addr string) {
	c := rawConn(t, addr)
	if _, err := c.Write([]byte(http2.ClientPreface)); err != nil {
		t.Fatal(err)
	}
	framer := http2.NewFramer(c, c)
	if err := framer.WriteSettings(); err != nil {
		t.Fatal(err)
	}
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
			t.Fatalf("closed without a word: %v", err)
		}
		if away, ok := f.(*http2.GoAwayFrame); ok {
			if away.ErrCode != http2.ErrCodeEnhanceYourCalm || string(away.DebugData()) != "too_many_pings" {
				t.Errorf("sent away with %v %q", away.ErrCode, away.DebugData())
			}
			return
		}
	}
}

// sendGarbage: after HTTP/2's preface nothing that follows makes sense.
func sendGarbage(t *testing.T, addr string) {
	c := rawConn(t, addr)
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
