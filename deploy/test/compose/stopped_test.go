package compose

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestSmallContainerSurvivesStoppedClients stops clients in the middle of requests and responses that would take
// twice the container's memory. The member must serve a slow client with a large request, and small puts beside it.
func TestSmallContainerSurvivesStoppedClients(t *testing.T) {
	tier.Compose.Require(t)
	tier.Large.Require(t)
	c, cl := startSmallMember(t)
	address, value := cl.Endpoints()[0], make([]byte, 1<<20)
	rand.Read(value)
	_, err := cl.Put(c.ctx, "large", string(value))
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range []struct {
		name  string
		conns int
		sends []byte
	}{
		{"HTTP/1 headers", 400, []byte("POST /v3/kv/put HTTP/1.1\r\n" + shortLines(10_000))},
		{"gRPC messages", 6, calls(100, "padding", "", append([]byte{0, 0, 0x10, 0, 0}, value[:900<<10]...), false)},
		{"JSON bodies", 150, []byte("POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 3000000\r\n\r\n\"" + strings.Repeat("A", 2_900_000))},
		{"gzip responses", 4, calls(150, "grpc-encoding", "gzip", compressedRange(t, "large"), true)},
	} {
		var conns []net.Conn
		stop := func(ctx context.Context) error {
			for range group.conns {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
				if err != nil {
					return err
				}
				conns = append(conns, conn)
				go conn.Write(group.sends) // the member may close the connection
			}
			return nil
		}
		slow, err := http.NewRequestWithContext(c.ctx, http.MethodPost, "http://"+address+"/v3/kv/put",
			slowReader{strings.NewReader(`{"key":"YQ==","value":"` + strings.Repeat("A", 1_900_000) + `"}`)})
		if err != nil {
			t.Fatal(err)
		}
		c.runTogether(group.name, stop, func(context.Context) error { return send(slow) }, func(ctx context.Context) error {
			return inParallel(ctx, 1, 1000, func(ctx context.Context, _ int) error {
				_, err := cl.Put(ctx, "small", group.name)
				return err
			})
		})
		for _, conn := range conns {
			conn.Close()
		}
	}
}

// slowReader delivers at most 100 KB per second.
type slowReader struct{ io.Reader }

func (r slowReader) Read(b []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return r.Reader.Read(b[:min(len(b), 10_000)])
}

func send(r *http.Request) error {
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", r.URL, resp.Status)
	}
	return nil
}

// calls returns the bytes of a connection with n calls of Range, each with an additional header.
func calls(n int, name, value string, message []byte, end bool) []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	fields := []string{":method", "POST", ":path", etcdserverpb.KV_Range_FullMethodName, ":authority", "a", "content-type", "application/grpc", name, value}
	for field := range slices.Chunk(fields, 2) {
		encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1], Sensitive: true})
	}
	out := bytes.NewBufferString(http2.ClientPreface)
	frames := http2.NewFramer(out, nil)
	frames.WriteSettings()
	for i := range uint32(n) {
		id := 2*i + 1
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: id})
		for fragment := range slices.Chunk(block.Bytes(), 16<<10) {
			frames.WriteContinuation(id, false, fragment)
		}
		frames.WriteContinuation(id, true, nil)
		for frame := range slices.Chunk(message, 16<<10) {
			frames.WriteData(id, false, frame)
		}
		frames.WriteData(id, end, nil)
	}
	return out.Bytes()
}

// shortLines returns n lines of an HTTP/1 header, each with another name.
func shortLines(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "%x:\n", i)
	}
	return b.String()
}

// compressedRange returns a gRPC message with gzip that requests a key.
func compressedRange(t *testing.T, key string) []byte {
	request, err := proto.Marshal(&etcdserverpb.RangeRequest{Key: []byte(key)})
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(request)
	w.Close()
	return append(binary.BigEndian.AppendUint32([]byte{1}, uint32(b.Len())), b.Bytes()...)
}
