package acceptance

import (
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

const (
	lowDescriptorLimit = 256
	// acceptWithin is how long a server may take to accept or refuse a batch of connections.
	acceptWithin = 10 * time.Second

	// idleGRPC is the HTTP/2 preface with an empty SETTINGS frame. idleHTTP is one request on a keep-alive connection.
	idleGRPC = http2.ClientPreface + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	idleHTTP = "HEAD /none HTTP/1.1\r\nHost: localhost\r\n\r\n"
)

// openIdleConnections opens as many connections to addr as the server has descriptors, sends opening on each and
// leaves them idle. The server must either respond on a connection or close it.
func openIdleConnections(t *testing.T, addr, opening string) (closeAll func()) {
	t.Helper()
	var conns []net.Conn
	closeAll = func() {
		for _, c := range conns {
			c.Close()
		}
	}
	t.Cleanup(closeAll)
	for range lowDescriptorLimit {
		c, err := net.DialTimeout("tcp", addr, acceptWithin)
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, c)
		_, _ = io.WriteString(c, opening) // fails if the connection was refused
	}
	deadline := time.Now().Add(acceptWithin)
	for i, c := range conns {
		if err := c.SetReadDeadline(deadline); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); os.IsTimeout(err) {
			t.Errorf("connection %d to %s was neither served nor refused", i, addr)
			break
		}
	}
	return closeAll
}

func TestIdleConnectionsLeaveDescriptorsForStorage(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	const keys = 20_000
	opts := harness.Options{Members: 1, DescriptorLimit: lowDescriptorLimit}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.fillKeys(keys, 8, 1000)
		addrs := []string{tg.Members()[0].Endpoint, tg.Members()[0].Peer}
		for _, p := range tg.Processes() {
			if strings.HasPrefix(p.Name, "stored") || strings.HasPrefix(p.Name, "consensusd") {
				addrs = append(addrs, p.Address)
			}
		}
		var closers []func()
		for _, addr := range addrs {
			if addr != "" {
				closers = append(closers, openIdleConnections(t, addr, idleGRPC))
			}
		}
		// The scene's connection was open before the idle ones. Defragment makes the store create files.
		if _, err := pb.NewMaintenanceClient(tg.conn).Defragment(s.ctx, &pb.DefragmentRequest{}); err != nil {
			t.Errorf("defragment: %v", err)
		}
		s.must(s.put("last", ""))
		for _, closeAll := range closers {
			closeAll()
		}
		if err := tg.WaitReady(s.ctx); err != nil {
			t.Fatalf("new clients are not served after the idle ones have closed: %v", err)
		}
		if err := tg.Halt(s.ctx); err != nil {
			t.Fatal(err)
		}
		if err := tg.Launch(s.ctx); err != nil {
			t.Fatal(err)
		}
		s.wantKeys("after a restart", keys+1, clientv3.OpGet(s.prefix, clientv3.WithPrefix()))
	}, harness.Up, harness.Compact, harness.Split)
}

func TestIdleClientsDoNotLockOutPeersOrMetrics(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 2, DescriptorLimit: lowDescriptorLimit}, func(t *testing.T, tg *target) {
		ctx := testContext(t)
		first, err := ports.Free(2)
		if err != nil {
			t.Fatal(err)
		}
		metrics, console := ports.Loopback(first), ports.Loopback(first+1)
		if err := tg.Terminate(ctx, "m1"); err != nil {
			t.Fatal(err)
		}
		if err := tg.RestartWith("m1", "--listen-metrics-urls=http://"+metrics, "--console-listen="+console); err != nil {
			t.Fatal(err)
		}
		if err := tg.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}
		// Idle clients get the chance to take the descriptors of the connections to m2 as well.
		if err := tg.Kill(ctx, "m2"); err != nil {
			t.Fatal(err)
		}
		openIdleConnections(t, tg.Endpoints()[0], idleGRPC)
		openIdleConnections(t, console, idleHTTP)
		if err := tg.Restart("m2"); err != nil {
			t.Fatal(err)
		}
		// A linearizable read on m2 needs both members.
		m2, err := tg.Client(tg.Endpoints()[1])
		if err != nil {
			t.Fatal(err)
		}
		defer m2.Close()
		for _, err := m2.Get(ctx, "k"); err != nil; _, err = m2.Get(ctx, "k") {
			if ctx.Err() != nil {
				t.Fatalf("m2 did not rejoin: %v", err)
			}
		}
		openIdleConnections(t, tg.Endpoints()[0], idleGRPC)
		awaitFinding(t, m2.ActiveConnection(), "page", "connection limit")
		if n := series(t, metrics, `quartet_connections_refused_total{listener="client"}`); n < lowDescriptorLimit {
			t.Errorf("%v refused connections counted, want at least %d", n, lowDescriptorLimit)
		}
		if n := strings.Count(tg.Log("m1"), "connection limit reached"); n == 0 || n > 20 {
			t.Errorf("%d warnings about refused connections, want a few", n)
		}
	}, harness.Compact)
}
