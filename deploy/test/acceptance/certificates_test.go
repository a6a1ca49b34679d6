package acceptance

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// authority signs certificates in a directory of the test.
type authority struct {
	*certs.Authority
	t   *testing.T
	dir string
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	return &authority{ca, t, dir}
}

// issue returns the files of a new certificate.
func (a *authority) issue(r certs.Request) transport.TLSInfo {
	a.t.Helper()
	if _, err := a.Issue(r); err != nil {
		a.t.Fatal(err)
	}
	path := filepath.Join(a.dir, r.File)
	return transport.TLSInfo{CertFile: path + ".crt", KeyFile: path + ".key", TrustedCAFile: a.ca()}
}

// trust is what a client without a certificate needs.
func (a *authority) trust() transport.TLSInfo { return transport.TLSInfo{TrustedCAFile: a.ca()} }

func (a *authority) ca() string { return filepath.Join(a.dir, "ca.crt") }

func (a *authority) client(info transport.TLSInfo) *tls.Config {
	a.t.Helper()
	config, err := info.ClientConfig()
	if err != nil {
		a.t.Fatal(err)
	}
	return config
}

// TestCertificateIsAUser by gRPC, and is none by JSON.
func TestCertificateIsAUser(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		a := newAuthority(t)
		server := a.issue(certs.Request{File: "server", Hosts: []string{"127.0.0.1"}})
		alice := a.client(a.issue(certs.Request{File: "alice", CommonName: "alice"}))
		ctx := slowContext(t)
		secure := listenToCertificates(t, ctx, tg, server)

		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READWRITE, "a", "b"))
		u.enable()
		conn, err := grpc.NewClient(secure, grpc.WithTransportCredentials(credentials.NewTLS(alice)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for key, want := range map[string]string{"a": "ok", "b": noAccess} {
			if got := outcome(second(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key)}))); got != want {
				t.Errorf("put of %s: %s, want %s", key, got, want)
			}
		}
		browser := http.Client{Transport: &http.Transport{TLSClientConfig: alice}}
		defer browser.CloseIdleConnections()
		resp, err := browser.Post("https://"+secure+"/v3/kv/put", "application/json", strings.NewReader(`{"key":"YQ=="}`))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), "CommonName of client sending a request against gateway will be ignored") {
			t.Errorf("by JSON: %s %s", resp.Status, text)
		}
	}, harness.Compact, harness.Etcd37)
}

// listenToCertificates starts the only member again with a second address, where clients
// show certificates, and returns that.
func listenToCertificates(t *testing.T, ctx context.Context, tg *target, server transport.TLSInfo) string {
	t.Helper()
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	m, secure := tg.Members()[0], ports.Loopback(port)
	if err := tg.Terminate(ctx, m.Name); err != nil {
		t.Fatal(err)
	}
	err = tg.RestartWith(m.Name, "--listen-client-urls=http://"+m.Endpoint+",https://"+secure,
		"--cert-file="+server.CertFile, "--key-file="+server.KeyFile, "--trusted-ca-file="+server.TrustedCAFile, "--client-cert-auth")
	if err != nil {
		t.Fatal(err)
	}
	if err := tg.WaitHealthy(ctx, m.Name); err != nil {
		t.Fatal(err)
	}
	return secure
}
