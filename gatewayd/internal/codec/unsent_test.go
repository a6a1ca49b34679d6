package codec

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/peer"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// newCall returns the context of a call on a new connection.
func newCall(t *testing.T) (context.Context, net.Conn) {
	raw, _ := net.Pipe()
	conn, info, err := listener.Credentials().ServerHandshake(raw)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return peer.NewContext(t.Context(), &peer.Peer{AuthInfo: info}), conn
}

func responseOf(bytes int) *Response { return &Response{Parts: [][]byte{make([]byte, bytes), {1}}} }

func TestResponseAboveTheLimitBlocksOnlyItsConnection(t *testing.T) {
	u := Unsent{BytesMax: 1 << 20}
	slow, _ := newCall(t)
	other, _ := newCall(t)
	if !u.Reserve(slow, responseOf(2<<20)) || u.Reserve(slow, responseOf(unsentBytesMin)) {
		t.Error("want the first response admitted and the second refused")
	}
	if !u.Reserve(other, responseOf(unsentBytesMin)) {
		t.Error("another connection was refused")
	}
}

func TestUnsentBytesAreReleased(t *testing.T) {
	for _, end := range []string{"sent", "canceled while queuing", "connection closed"} {
		t.Run(end, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := Unsent{BytesMax: 1 << 20}
				ctx, conn := newCall(t)
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				r := responseOf(unsentBytesMin)
				u.Reserve(ctx, r)
				buffers := r.Buffers()
				buffers.Ref() // gRPC queues the response
				if end == "canceled while queuing" {
					cancel()
				}
				buffers.Free() // SendMsg returns
				switch end {
				case "sent":
					cancel() // the call ends before its response has left
					buffers.Ref()
					buffers.Free()
					if u.total == 0 {
						t.Error("released while queued")
					}
					buffers.Free()
				case "connection closed":
					conn.Close()
					synctest.Wait()
				}
				if u.total != 0 {
					t.Errorf("%d bytes are still counted", u.total)
				}
			})
		})
	}
}
