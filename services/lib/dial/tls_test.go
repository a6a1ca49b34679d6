package dial_test

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// One dialer checks the certificate of each server against that server's address. The servers share 127.0.0.1,
// because macOS has no other IPv4 address on the loopback.
func TestEachEndpointHasItsOwnName(t *testing.T) {
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := func(host string) transport.TLSInfo {
		if _, err := ca.Issue(certs.Request{File: host, Hosts: []string{host}}); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, host)
		return transport.TLSInfo{CertFile: path + ".crt", KeyFile: path + ".key", TrustedCAFile: filepath.Join(dir, "ca.crt")}
	}
	secure, err := dial.WithTLS(files("client.example"))
	if err != nil {
		t.Fatal(err)
	}
	dialer := dial.NewGRPC(secure)
	defer dialer.Close()
	for _, tt := range []struct{ host, shows string }{
		{"127.0.0.1", "127.0.0.1"}, {"localhost", "localhost"}, {"localhost", "127.0.0.1"}, {"127.0.0.1", "127.0.0.2"},
	} {
		conn, err := dialer.Dial(listen(t, tt.host, files(tt.shows)), dial.Control)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		if tt.host == tt.shows && err != nil {
			t.Errorf("%s: %v", tt.host, err)
		}
		if tt.host != tt.shows && (err == nil || !strings.Contains(err.Error(), "x509: certificate is")) {
			t.Errorf("%s with the certificate of %s: %v", tt.host, tt.shows, err)
		}
	}
}

// listen starts a server with a certificate and returns its address.
func listen(t *testing.T, host string, info transport.TLSInfo) string {
	t.Helper()
	config, err := info.ServerConfig()
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
	healthpb.RegisterHealthServer(s, health.NewServer())
	go s.Serve(l)
	t.Cleanup(s.Stop)
	_, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return net.JoinHostPort(host, port)
}
