package daemons

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// authority is a development CA with a certificate for servers and one for each
// of two users.
type authority struct {
	*certs.Authority
	dir        string
	alice, bob *x509.Certificate
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	check(t, err)
	a := &authority{Authority: ca, dir: dir}
	a.issue(t, certs.Request{File: "server", Hosts: []string{"127.0.0.1"}})
	a.alice = a.issue(t, certs.Request{File: "alice", CommonName: "alice", Hosts: []string{"alice.example"}})
	a.bob = a.issue(t, certs.Request{File: "bob", CommonName: "bob", Hosts: []string{"bob.example"}})
	return a
}

func (a *authority) issue(t *testing.T, r certs.Request) *x509.Certificate {
	t.Helper()
	c, err := a.Issue(r)
	check(t, err)
	return c
}

func (a *authority) path(name string) string { return filepath.Join(a.dir, name) }

func (a *authority) files(name string) transport.TLSInfo {
	return transport.TLSInfo{CertFile: a.path(name + ".crt"), KeyFile: a.path(name + ".key"), TrustedCAFile: a.path("ca.crt")}
}

// put tries to write with a client of its own; an empty user has no certificate.
func (a *authority) put(t *testing.T, g *gateway, user string) error {
	t.Helper()
	info := transport.TLSInfo{TrustedCAFile: a.path("ca.crt")}
	if user != "" {
		info = a.files(user)
	}
	config, err := info.ClientConfig()
	check(t, err)
	// clientv3 would retry a refused connection.
	conn, err := grpc.NewClient("passthrough:///"+g.Addrs()[0], grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(t, err)
	defer conn.Close()
	ctx := testContext(t)
	_, err = etcdserverpb.NewKVClient(conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")})
	if status.Code(err) == codes.DeadlineExceeded {
		t.Errorf("neither accepted nor refused: %v", err)
	}
	return err
}

func TestClientCertificates(t *testing.T) {
	a := newAuthority(t)
	check(t, a.Revoke(a.path("revoked.crl"), a.bob))
	backend := startCluster(t, 1)
	for name, c := range map[string]struct {
		change           func(*gatewayd.TLS)
		none, alice, bob bool // accepted
	}{
		"server certificate":  {func(tls *gatewayd.TLS) { tls.TrustedCAFile = "" }, true, true, true},
		"client certificates": {func(tls *gatewayd.TLS) { tls.ClientCertAuth = true }, false, true, true},
		"revocation list":     {func(tls *gatewayd.TLS) { tls.CRLFile = a.path("revoked.crl") }, false, true, false},
		"allowed hostname":    {func(tls *gatewayd.TLS) { tls.AllowedHostnames = []string{"bob.example"} }, false, false, true},
		"only TLS 1.3":        {func(tls *gatewayd.TLS) { tls.MinVersion = "TLS1.3" }, false, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			g := backend.gateway(t, func(cfg *gatewayd.Config) {
				cfg.TLS.TLSInfo = a.files("server")
				c.change(&cfg.TLS)
			})
			for user, accepted := range map[string]bool{"": c.none, "alice": c.alice, "bob": c.bob} {
				if err := a.put(t, g, user); (err == nil) != accepted {
					t.Errorf("user %q: %v, want accepted %t", user, err, accepted)
				}
			}
		})
	}
}

func TestVersionsAndCipherSuites(t *testing.T) {
	const offered, other = tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
	a, backend := newAuthority(t), startCluster(t, 1)
	client, err := a.files("alice").ClientConfig()
	check(t, err)
	client.ServerName, client.MaxVersion, client.CipherSuites = "127.0.0.1", tls.VersionTLS12, []uint16{offered}
	for name, c := range map[string]struct {
		server   gatewayd.TLS
		accepted bool
	}{
		"the client's suite": {gatewayd.TLS{CipherSuites: []string{tls.CipherSuiteName(offered)}}, true},
		"another suite":      {gatewayd.TLS{CipherSuites: []string{tls.CipherSuiteName(other)}}, false},
		"a later version":    {gatewayd.TLS{MinVersion: "TLS1.3"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			c.server.TLSInfo = a.files("server")
			g := backend.gateway(t, func(cfg *gatewayd.Config) { cfg.TLS = c.server })
			if err := tls.Client(g.rawConn(t), client).HandshakeContext(t.Context()); (err == nil) != c.accepted {
				t.Errorf("%v, want accepted %t", err, c.accepted)
			}
		})
	}
}

// TestCertificatesAreReadAgain: a new certificate and a new revocation list count
// from the next connection on.
func TestCertificatesAreReadAgain(t *testing.T) {
	a := newAuthority(t)
	check(t, a.Revoke(a.path("revoked.crl")))
	a.issue(t, certs.Request{File: "server", Hosts: []string{"elsewhere.example"}})
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) {
		c.TLS.TLSInfo = a.files("server")
		c.TLS.CRLFile = a.path("revoked.crl")
	})
	if err := a.put(t, g, "alice"); err == nil {
		t.Error("the client accepted a certificate for another host")
	}
	a.issue(t, certs.Request{File: "server", Hosts: []string{"127.0.0.1"}})
	if err := a.put(t, g, "alice"); err != nil {
		t.Errorf("after a new certificate: %v", err)
	}
	check(t, a.Revoke(a.path("revoked.crl"), a.alice))
	if err := a.put(t, g, "alice"); err == nil {
		t.Error("accepted after it was revoked")
	}
}

func TestClientPortThatRefusesItsClientsPages(t *testing.T) {
	a := newAuthority(t)
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.TLS.TLSInfo = a.files("server") })
	config, err := a.files("alice").ClientConfig()
	check(t, err)
	conn, err := grpc.NewClient("passthrough:///"+g.Addrs()[0], grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(t, err)
	defer conn.Close()
	ctx := testContext(t)
	pages := func() bool {
		c, err := gatewaypb.NewOverviewClient(conn).Get(ctx, &gatewaypb.GetRequest{})
		check(t, err)
		return slices.ContainsFunc(c.Findings, func(f *gatewaypb.Finding) bool {
			return f.Severity == "page" && strings.Contains(f.Detail, a.path("server.crt"))
		})
	}
	if pages() {
		t.Fatal("the intact port pages")
	}
	a.issue(t, certs.Request{File: "server", Hosts: []string{"elsewhere.example"}})
	for !pages() {
		if a.put(t, g, "alice") == nil {
			t.Fatal("the client accepted a certificate for another host")
		}
	}
}

func TestAutoTLS(t *testing.T) {
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.TLS.Auto = true })
	config, err := transport.TLSInfo{InsecureSkipVerify: true}.ClientConfig()
	check(t, err)
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + g.Addrs()[0]}, TLS: config})
	check(t, err)
	defer c.Close()
	if _, err := c.Put(testContext(t), "k", "v"); err != nil {
		t.Error(err)
	}
}

func TestGRPCClientThatOffersHTTP1IsServed(t *testing.T) {
	a := newAuthority(t)
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.TLS.TLSInfo = a.files("server") })
	config, err := a.files("alice").ClientConfig()
	check(t, err)
	config.NextProtos = []string{"h2", "http/1.1"}
	conn, err := grpc.NewClient("passthrough:///"+g.Addrs()[0], grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(t, err)
	defer conn.Close()
	ctx := testContext(t)
	if _, err := etcdserverpb.NewKVClient(conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)}); err != nil {
		t.Fatal(err)
	}
	watch := openWatch(t, ctx, conn, 0)
	g.stop()
	if _, err := watch.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the watch ended with %v", err)
	}
}
