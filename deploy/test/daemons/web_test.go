package daemons

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
)

func TestWebsocketWatch(t *testing.T) {
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.ConcurrentStreamsMax = 1 })
	c, _, err := websocket.DefaultDialer.DialContext(testContext(t), "ws://"+g.Addrs()[0]+"/v3/watch", nil)
	check(t, err)
	defer c.Close()
	defer context.AfterFunc(testContext(t), func() { c.Close() })()
	check(t, c.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"aw=="}}`)))
	for _, want := range []string{`"created":true`, `"key":"aw=="`} {
		_, text, err := c.ReadMessage()
		if compact := strings.ReplaceAll(string(text), " ", ""); err != nil || !strings.Contains(compact, want) {
			t.Fatalf("%s, %v: want %s", text, err, want)
		}
		// The watch does not use up the one stream that each client may have.
		if code, text := post(t, "http://"+g.Addrs()[0]+"/v3/kv/put", strings.NewReader(`{"key":"aw=="}`)); code != http.StatusOK {
			t.Fatal(text)
		}
	}
	// The head of a masked text frame of 4 GiB (RFC 6455, 5.2).
	_, err = io.WriteString(c.NetConn(), "\x81\xff\x00\x00\x00\x01\x00\x00\x00\x00mask")
	for err == nil {
		_, _, err = c.ReadMessage()
	}
	if !websocket.IsCloseError(err, websocket.CloseMessageTooBig) {
		t.Errorf("a huge message: %v", err)
	}
}

func TestJSONClientsHaveTheirOwnLimitOfWatchers(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	// The watchers of one connection may take 16 MiB, and each of these takes 1 MiB.
	const clients = 18
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.MemoryBudget = gatewayd.MemoryBudgetMin })
	create := fmt.Sprintf(`{"create_request":{"key":%q}}`, base64.StdEncoding.EncodeToString(make([]byte, 1<<20)))
	for n := range clients {
		resp, err := (&http.Client{Timeout: waitMax}).Post("http://"+g.Addrs()[0]+"/v3/watch", "application/json", strings.NewReader(create))
		check(t, err)
		defer resp.Body.Close()
		line, err := bufio.NewReader(resp.Body).ReadString('\n')
		if err != nil || !strings.Contains(line, "created") || strings.Contains(line, "canceled") {
			t.Fatalf("client %d: %s, %v", n, line, err)
		}
	}
}

func post(t *testing.T, url string, body io.Reader) (int, string) {
	t.Helper()
	resp, err := (&http.Client{Timeout: waitMax}).Post(url, "application/json", body)
	check(t, err)
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// TestLargeJSONGetsTheErrorOfGRPC uses a client that sends the whole request before it reads the response.
func TestLargeJSONGetsTheErrorOfGRPC(t *testing.T) {
	skipIfShort(t)
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.RequestBytesMax = 1 << 10 })
	url := "http://" + g.Addrs()[0] + "/v3/kv/put"
	put := &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, 16<<20)}
	body, err := json.Marshal(put)
	check(t, err)
	request, err := http.NewRequest(http.MethodPost, url, bytes.NewReader(body))
	check(t, err)
	conn, err := net.Dial("tcp", g.Addrs()[0])
	check(t, err)
	defer conn.Close()
	check(t, request.Write(conn))
	resp, err := http.ReadResponse(bufio.NewReader(conn), request)
	check(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(t, err)
	want := fmt.Sprintf("grpc: received message larger than max (%d vs. 525312)", proto.Size(put))
	if resp.StatusCode != http.StatusTooManyRequests || !strings.Contains(string(text), want) {
		t.Errorf("got %d %s, want 429 %s", resp.StatusCode, text, want)
	}
	watch := `{"create_request":{"key":"` + strings.Repeat("A", 2<<20) + `"}}`
	code, refusal := post(t, "http://"+g.Addrs()[0]+"/v3/watch", strings.NewReader(watch))
	if code != http.StatusTooManyRequests || !strings.HasPrefix(refusal, `{"error":`) || !strings.Contains(refusal, "larger than max") {
		t.Errorf("a watch got %d %s, want 429 and gRPC's error", code, refusal)
	}
	if code, text := post(t, url, strings.NewReader(`{"key":"aw=="}`)); code != http.StatusOK {
		t.Errorf("%d %s", code, text)
	}
}

// TestCountlessOperationsAreNotDecoded: decoding them would allocate fifty times the size of the request.
func TestCountlessOperationsAreNotDecoded(t *testing.T) {
	const ops, allocatedMax = 900_000, 32 << 20
	g := startCluster(t, 1).gateway(t, nil)
	conn := g.client(t).ActiveConnection()
	flat := bytes.Repeat([]byte{2<<3 | 2, 0}, ops)
	nested := protowire.AppendBytes([]byte{3<<3 | 2}, protowire.AppendBytes([]byte{4<<3 | 2}, flat))
	asJSON := `{"success":[{}` + strings.Repeat(",{}", ops) + "]}"
	call := func(raw []byte) string {
		txn := &etcdserverpb.TxnRequest{}
		txn.ProtoReflect().SetUnknown(raw) // sent as it is
		_, err := etcdserverpb.NewKVClient(conn).Txn(testContext(t), txn)
		return fmt.Sprint(err)
	}
	for name, send := range map[string]func() string{
		"flat":   func() string { return call(flat) },
		"nested": func() string { return call(nested) },
		"JSON": func() string {
			_, text := post(t, "http://"+g.Addrs()[0]+"/v3/kv/txn", strings.NewReader(asJSON))
			return text
		},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		answer := send()
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > allocatedMax || !strings.Contains(answer, "etcdserver: too many operations in txn request") {
			t.Errorf("%s: %d MiB were allocated to answer %s", name, allocated>>20, answer)
		}
	}
}

func TestSeparateHTTPListener(t *testing.T) {
	backend := startCluster(t, 1)
	path := filepath.Join(t.TempDir(), "http")
	g := backend.gateway(t, func(c *gatewayd.Config) {
		c.ClientHTTPListen = []string{"unix:" + path}
		c.CORS, c.HostWhitelist = []string{"http://here"}, []string{"ours"}
	})
	if _, err := g.client(t).Put(testContext(t), "k", "v"); err != nil {
		t.Error(err)
	}
	if resp, err := http.Get("http://" + g.Addrs()[0] + "/health"); err == nil {
		resp.Body.Close()
		t.Error("the port for gRPC answers HTTP")
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
	defer transport.CloseIdleConnections()
	for _, c := range []struct {
		host, origin string
		code         int
		allowed      string
	}{
		{"ours", "http://here", http.StatusOK, "http://here"},
		{"ours", "http://there", http.StatusOK, ""},
		{"theirs", "", http.StatusMisdirectedRequest, ""},
	} {
		req, err := http.NewRequestWithContext(testContext(t), http.MethodGet, "http://"+c.host+"/health", nil)
		check(t, err)
		req.Header.Set("Origin", c.origin)
		resp, err := transport.RoundTrip(req)
		check(t, err)
		resp.Body.Close()
		if got := resp.Header.Get("Access-Control-Allow-Origin"); resp.StatusCode != c.code || got != c.allowed {
			t.Errorf("%+v: %d, allowed %q", c, resp.StatusCode, got)
		}
	}
}

func TestWebsocketEndsAfterGarbage(t *testing.T) {
	g := startCluster(t, 1).gateway(t, nil)
	c, _, err := websocket.DefaultDialer.DialContext(testContext(t), "ws://"+g.Addrs()[0]+"/v3/watch", nil)
	check(t, err)
	defer c.Close()
	err = errors.Join(c.SetReadDeadline(time.Now().Add(waitMax)), c.WriteMessage(websocket.TextMessage, []byte("}")), c.WriteMessage(websocket.TextMessage, []byte("{}")))
	for err == nil {
		_, _, err = c.ReadMessage()
	}
	if os.IsTimeout(err) {
		t.Error("the connection stays open")
	}
}
