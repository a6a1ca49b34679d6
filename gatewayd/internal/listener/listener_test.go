package listener_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// certificate returns a server's side and a client's side.
func certificate(t *testing.T) (server, client *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	a, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Issue(certs.Request{File: "server", Hosts: []string{"127.0.0.1"}}); err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key"))
	if err != nil {
		t.Fatal(err)
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{Certificates: []tls.Certificate{pair}}, &tls.Config{RootCAs: roots}
}

// serve runs both servers behind a port; the HTTP server answers with the
// protocol that it was asked in.
func serve(t *testing.T, c listener.Config) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := listener.New(l, c)
	g := grpc.NewServer(grpc.Creds(daemon.Handshaken()))
	healthpb.RegisterHealthServer(g, health.NewServer())
	h := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Proto) })}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{}, 3)
	for _, run := range []func(){func() { p.Run(ctx) }, func() { g.Serve(p.GRPC) }, func() { h.Serve(p.HTTP) }} {
		go func() { run(); ended <- struct{}{} }()
	}
	t.Cleanup(func() {
		cancel()
		g.Stop()
		h.Close()
		for range 3 {
			<-ended
		}
	})
	return l.Addr().String()
}

func checkGRPC(t *testing.T, addr string, creds credentials.TransportCredentials) {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		t.Errorf("gRPC: %v", err)
	}
}

func checkHTTP(t *testing.T, url string, client *tls.Config, http2 bool, want string) {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: client, ForceAttemptHTTP2: http2}
	defer transport.CloseIdleConnections()
	resp, err := (&http.Client{Transport: transport, Timeout: 30 * time.Second}).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); string(body) != want {
		t.Errorf("%s answered in %q, want %q", url, body, want)
	}
}

func TestEveryProtocolOnOnePort(t *testing.T) {
	server, client := certificate(t)
	for name, c := range map[string]listener.Config{"plain": {Plain: true}, "tls": {TLS: server}, "both": {TLS: server, Plain: true}} {
		t.Run(name, func(t *testing.T) {
			addr := serve(t, c)
			// A client that says nothing holds up nobody.
			silent, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer silent.Close()
			if c.Plain {
				checkGRPC(t, addr, insecure.NewCredentials())
				checkHTTP(t, "http://"+addr, nil, false, "HTTP/1.1")
			}
			if c.TLS != nil {
				checkGRPC(t, addr, credentials.NewTLS(client.Clone()))
				checkHTTP(t, "https://"+addr, client.Clone(), false, "HTTP/1.1")
				checkHTTP(t, "https://"+addr, client.Clone(), true, "HTTP/2.0")
			}
		})
	}
}

func TestStandbyServesOnlyHTTP1UntilItCloses(t *testing.T) {
	server, client := certificate(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := listener.New(l, listener.Config{TLS: server})
	standby := p.Standby()
	var running sync.WaitGroup
	defer running.Wait()
	defer l.Close()
	running.Go(func() { p.Run(t.Context()) })
	for name, line := range map[string]*listener.Line{"standby ": standby, "bound ": p.HTTP} {
		h := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, name+r.Proto) })}
		defer h.Close()
		running.Go(func() { h.Serve(line) })
	}
	url := "https://" + l.Addr().String()
	checkHTTP(t, url, client.Clone(), true, "standby HTTP/1.1")
	standby.Close()
	checkHTTP(t, url, client.Clone(), true, "bound HTTP/2.0")
	checkHTTP(t, url, client.Clone(), false, "bound HTTP/1.1")
}
