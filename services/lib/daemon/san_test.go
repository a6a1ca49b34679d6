package daemon

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

func TestPeerMustConnectFromAnAddressInItsCertificate(t *testing.T) {
	for name, c := range map[string]struct {
		hosts          []string
		skip, admitted bool
	}{
		"its address":     {hosts: []string{"127.0.0.1"}, admitted: true},
		"its DNS name":    {hosts: []string{"127.0.0.2", "localhost"}, admitted: true},
		"no names":        {admitted: true},
		"another address": {hosts: []string{"127.0.0.2"}},
		"check disabled":  {hosts: []string{"127.0.0.2"}, skip: true, admitted: true},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			ca, err := certs.Open(dir)
			must(err)
			issue := func(file string, hosts ...string) transport.TLSInfo {
				// Without a role or a host, the certificate would be a user's.
				_, err := ca.Issue(certs.Request{File: file, CommonName: file, Roles: []string{RoleConsensusd}, Hosts: hosts})
				must(err)
				return transport.TLSInfo{
					CertFile: filepath.Join(dir, file+".crt"), KeyFile: filepath.Join(dir, file+".key"),
					TrustedCAFile: filepath.Join(dir, "ca.crt"), ClientCertAuth: true, SkipClientSANVerify: c.skip,
				}
			}
			info := issue("server", "127.0.0.1")
			front := Front{Addr: "127.0.0.1:0", TLS: &info}
			lis, err := front.listen(slog.New(slog.DiscardHandler))
			must(err)
			server := NewServer(front.serverOptions()...)
			healthpb.RegisterHealthServer(server, health.NewServer())
			go server.Serve(lis)
			defer server.Stop()

			secure, err := dial.WithTLS(issue("peer", c.hosts...))
			must(err)
			dialer := dial.NewGRPC(secure)
			defer dialer.Close()
			conn, err := dialer.Dial(lis.Addr().String(), dial.Control)
			must(err)
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(c.admitted))
			if (err == nil) != c.admitted {
				t.Errorf("got %v, want admitted: %v", err, c.admitted)
			}
		})
	}
}
