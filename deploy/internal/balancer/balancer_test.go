package balancer

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// fixture is a balancer for the name "gateways". Gateway n listens on 127.0.0.n, and the balancer on 127.0.0.1.
type fixture struct {
	*Balancer
	t    *testing.T
	port uint16 // the console has the next port

	dns struct {
		sync.Mutex
		ips []netip.Addr
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, change func(*Config)) *fixture {
	port, err := ports.Free(2)
	must(t, err)
	f := &fixture{t: t, port: uint16(port)}
	c := Config{Listen: ports.Loopback(port), ConsoleListen: ports.Loopback(port + 1), RetryDelay: time.Hour, HealthCheck: true, Log: slog.New(slog.DiscardHandler)}
	f.Balancer, err = New(t.Context(), c)
	must(t, err)
	f.config.Endpoints = []Endpoint{{Host: "gateways", Port: f.port}}
	if change != nil {
		change(&f.config)
	}
	f.lookup = func(ctx context.Context, _, host string) ([]netip.Addr, error) {
		if ip, err := netip.ParseAddr(host); err == nil {
			return []netip.Addr{ip}, nil
		}
		if host != "gateways" {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		f.dns.Lock()
		defer f.dns.Unlock()
		return f.dns.ips, nil
	}
	ended := make(chan error)
	go func() { ended <- f.Run(t.Context()) }()
	t.Cleanup(func() { must(t, <-ended) })
	return f
}

func ip(n byte) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, n}) }

func (f *fixture) publish(gateways ...byte) {
	f.dns.Lock()
	defer f.dns.Unlock()
	f.dns.ips = nil
	for _, n := range gateways {
		f.dns.ips = append(f.dns.ips, ip(n))
	}
}

// listen opens a port that accepts connections in the kernel only, as a frozen gateway does.
func (f *fixture) listen(n byte, port uint16) net.Listener {
	l, err := net.Listen("tcp", netip.AddrPortFrom(ip(n), port).String())
	must(f.t, err)
	f.t.Cleanup(func() { _ = l.Close() })
	return l
}

type gateway struct {
	*http.Server
	health *health.Server
}

// gateway serves the health service, and its number over HTTP. The console adds 100 to the number.
func (f *fixture) gateway(n byte) gateway {
	g, checks := gateway{&http.Server{Protocols: new(http.Protocols)}, health.NewServer()}, grpc.NewServer()
	healthpb.RegisterHealthServer(checks, g.health)
	g.Protocols.SetHTTP1(true)
	g.Protocols.SetUnencryptedHTTP2(true)
	g.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			checks.ServeHTTP(w, r)
			return
		}
		port := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).Port
		fmt.Fprint(w, int(n)+100*(port-int(f.port)))
	})
	for i := range uint16(2) {
		l := f.listen(n, f.port+i)
		go func() { _ = g.Serve(l) }()
	}
	f.t.Cleanup(func() { _ = g.Close() })
	return g
}

// expect makes as many connections as want counts, and compares the gateways that respond.
func (f *fixture) expect(what string, port uint16, want map[string]int) {
	f.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	got := make(map[string]int)
	// On a busy machine a connection can overtake a slow attempt, so a wrong round is repeated.
	for range 5 {
		clear(got)
		for _, count := range want {
			for range count {
				resp, err := client.Get("http://" + ports.Loopback(int(port)))
				must(f.t, err)
				body, err := io.ReadAll(resp.Body)
				must(f.t, err)
				must(f.t, resp.Body.Close())
				got[string(body)]++
			}
		}
		if maps.Equal(got, want) {
			return
		}
	}
	f.t.Fatalf("%s: the connections went to %v, want %v", what, got, want)
}

func TestConnectionsFollowDNSAndHealth(t *testing.T) {
	f := start(t, nil)
	a, b, c := f.gateway(2), f.gateway(3), f.gateway(4)
	f.publish(2)
	f.expect("one gateway", f.port, map[string]int{"2": 2})
	f.publish(4, 2, 3)
	f.expect("three gateways", f.port, map[string]int{"2": 2, "3": 2, "4": 2})
	must(t, a.Close())
	f.expect("one is dead", f.port, map[string]int{"3": 2, "4": 2})
	b.health.Shutdown()
	f.expect("one has no quorum", f.port, map[string]int{"4": 4})
	must(t, c.Close())
	f.expect("none has a quorum", f.port, map[string]int{"3": 2})
	f.gateway(2)
	f.expect("one returns within the retry delay", f.port, map[string]int{"2": 2})
}

func TestFailedServerReturnsAfterRetryDelay(t *testing.T) {
	f := start(t, func(c *Config) { c.RetryDelay = time.Nanosecond })
	f.gateway(2)
	f.publish(2, 3)
	f.expect("one is dead", f.port, map[string]int{"2": 2})
	f.gateway(3)
	f.expect("it has returned", f.port, map[string]int{"2": 2, "3": 2})
}

func TestFrozenServerAndSlowNameAreSkipped(t *testing.T) {
	f := start(t, func(c *Config) { c.Endpoints = append(c.Endpoints, Endpoint{Host: "slow", Port: 1}) })
	f.listen(2, f.port)
	g := f.gateway(3)
	f.publish(1, 2, 3) // the first is the balancer itself
	f.expect("one is frozen", f.port, map[string]int{"3": 3})
	g.health.Shutdown()
	f.expect("the other has no quorum", f.port, map[string]int{"3": 1})
}

func TestLowestPriorityIsPreferred(t *testing.T) {
	f := start(t, func(c *Config) {
		c.Endpoints[0].Priority = 1
		c.Endpoints = append(c.Endpoints, Endpoint{Host: ip(3).String(), Port: c.Endpoints[0].Port})
	})
	f.gateway(2)
	preferred := f.gateway(3)
	f.publish(2)
	f.expect("both run", f.port, map[string]int{"3": 2})
	must(t, preferred.Close())
	f.expect("the preferred one is dead", f.port, map[string]int{"2": 2})
}

// The gateways' gRPC health services all report SERVING.
func TestHealthPortReplacesTheHealthService(t *testing.T) {
	f := start(t, nil)
	health, err := ports.Free(1)
	must(t, err)
	f.healthPort = uint16(health)
	for n, status := range map[byte]int{2: http.StatusServiceUnavailable, 3: http.StatusOK} {
		f.gateway(n)
		l := f.listen(n, f.healthPort)
		go func() {
			_ = http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		}()
	}
	f.publish(2, 3)
	f.expect("one is not ready", f.port, map[string]int{"3": 4})
}

func TestConsoleStaysAtOneGateway(t *testing.T) {
	f := start(t, nil)
	f.gateway(2)
	first := f.gateway(3)
	f.publish(3)
	f.expect("one gateway", f.port+1, map[string]int{"103": 1})
	f.publish(2, 3)
	f.expect("two gateways", f.port+1, map[string]int{"103": 4})
	must(t, first.Close())
	f.expect("the first is dead", f.port+1, map[string]int{"102": 2})
}

// The client connects before any server exists. The server responds only after the client has finished sending.
func TestClientWaitsForServerAndHalfCloses(t *testing.T) {
	f := start(t, func(c *Config) { c.HealthCheck = false })
	f.publish(2)
	client, err := net.Dial("tcp", f.Addr().String())
	must(t, err)
	defer client.Close()
	for failed := 0; failed == 0; time.Sleep(time.Millisecond) {
		f.mu.Lock()
		failed = len(f.mu.failed)
		f.mu.Unlock()
	}
	l := f.listen(2, f.port)
	go func() {
		if conn, err := l.Accept(); err == nil {
			all, _ := io.ReadAll(conn) // the client compares the result
			_, _ = conn.Write(all)
			_ = conn.Close()
		}
	}()
	sent := make([]byte, 16<<20)
	_, _ = rand.Read(sent)
	_, err = client.Write(sent)
	must(t, err)
	must(t, client.(*net.TCPConn).CloseWrite())
	if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("received %d of %d bytes: %v", len(got), len(sent), err)
	}
}

func TestOwnAddressIsRejected(t *testing.T) {
	port, err := ports.Free(1)
	must(t, err)
	_, err = New(t.Context(), Config{Listen: ports.Loopback(port), Endpoints: []Endpoint{{Host: "127.0.0.1", Port: uint16(port)}}})
	if err == nil || !strings.Contains(err.Error(), "own address") {
		t.Errorf("New returned %v", err)
	}
}

// In a burst of connections, some health checks of a busy server pass and others time out.
func TestFlappingServerIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	f := start(t, func(c *Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	for range 3 {
		f.record(netip.AddrPortFrom(ip(2), f.port), io.EOF)
		f.record(netip.AddrPortFrom(ip(2), f.port), nil)
	}
	if lines := strings.Count(log.String(), "\n"); lines != 1 {
		t.Errorf("%d warnings:\n%s", lines, &log)
	}
}
