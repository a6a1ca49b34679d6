package listener_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const certificateLife = 10 * time.Minute

// certifiedCall is a gRPC stream in simulated time, whose client has a certificate for certificateLife.
type certifiedCall struct {
	t      *testing.T
	ca     *certs.Authority
	files  transport.TLSInfo
	leaf   *x509.Certificate
	port   *listener.Port
	log    strings.Builder
	client *grpc.ClientConn
	server context.Context // of the stream
}

func (c *certifiedCall) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// issueFiles creates the server's files, and returns the client's configuration.
func (c *certifiedCall) issueFiles() *tls.Config {
	dir := c.t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	c.files = transport.TLSInfo{CertFile: in("server.crt"), KeyFile: in("server.key"), TrustedCAFile: in("ca.crt"), CRLFile: in("crl")}
	var err error
	c.ca, err = certs.Open(dir)
	c.check(err)
	_, err = c.ca.Issue(certs.Request{File: "server", Hosts: []string{"localhost"}})
	c.check(err)
	c.check(c.ca.Revoke(c.files.CRLFile))
	signer, err := tls.LoadX509KeyPair(in("ca.crt"), in("ca.key"))
	c.check(err)
	public, private, err := ed25519.GenerateKey(rand.Reader)
	c.check(err)
	c.leaf = &x509.Certificate{SerialNumber: big.NewInt(7), NotAfter: time.Now().Add(certificateLife)}
	der, err := x509.CreateCertificate(rand.Reader, c.leaf, signer.Leaf, public, signer.PrivateKey)
	c.check(err)
	roots := x509.NewCertPool()
	roots.AddCert(signer.Leaf)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}
}

func newCertifiedCall(t *testing.T) *certifiedCall {
	c := &certifiedCall{t: t}
	client := c.issueFiles()
	files, err := trust.OpenPort(socket.Client, c.files, slog.New(slog.DiscardHandler))
	c.check(err)
	t.Cleanup(files.Close)
	pipes := bufconn.Listen(1 << 16)
	c.port = listener.New(pipes, listener.Config{TLS: files.Config, CAs: files.CAs, Acceptance: files.Acceptance, Log: slog.New(slog.NewTextHandler(&c.log, nil))})
	c.port.HTTP.Close()
	calls := make(chan context.Context, 1)
	server := grpc.NewServer(grpc.Creds(listener.Credentials(new(atomic.Int64), 0)),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			calls <- stream.Context()
			return handler(srv, stream)
		}))
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { _ = c.port.Run(t.Context()) }()
	go func() { _ = server.Serve(c.port.GRPC) }()
	t.Cleanup(server.Stop)
	c.client, err = grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(credentials.NewTLS(client)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return pipes.DialContext(ctx) }))
	c.check(err)
	t.Cleanup(func() { c.client.Close() })
	_, err = healthpb.NewHealthClient(c.client).Watch(t.Context(), &healthpb.HealthCheckRequest{})
	c.check(err)
	c.server = <-calls
	return c
}

func (c *certifiedCall) replaceCA(keepOld bool) {
	dir := c.t.TempDir()
	_, err := certs.Open(dir)
	c.check(err)
	bundle, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	c.check(err)
	if keepOld {
		old, err := os.ReadFile(c.files.TrustedCAFile)
		c.check(err)
		bundle = append(bundle, old...)
	}
	c.check(os.WriteFile(c.files.TrustedCAFile+".new", bundle, 0o600))
	c.check(os.Rename(c.files.TrustedCAFile+".new", c.files.TrustedCAFile))
}

func TestConnectionEndsWithItsCertificate(t *testing.T) {
	// The race detector crashes if simulated timers fire on several threads (golang/go#78156).
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for name, test := range map[string]struct {
		change    func(*certifiedCall)
		withdraws bool
	}{
		"revoked":    {func(c *certifiedCall) { c.check(c.ca.Revoke(c.files.CRLFile, c.leaf)) }, true},
		"CA removed": {func(c *certifiedCall) { c.replaceCA(false) }, true},
		"expired": {func(c *certifiedCall) {
			time.Sleep(certificateLife - time.Second)
			if listener.Draining(c.server).Err() == nil || listener.Withdrawn(c.server).Err() != nil {
				c.t.Error("the client has had no time to connect with a newer certificate")
			}
			time.Sleep(time.Second + time.Millisecond)
		}, true},
		"another one revoked": {func(c *certifiedCall) {
			c.check(c.ca.Revoke(c.files.CRLFile, &x509.Certificate{SerialNumber: big.NewInt(8)}))
		}, false},
		"CA added":       {func(c *certifiedCall) { c.replaceCA(true) }, false},
		"broken list":    {func(c *certifiedCall) { c.check(os.Truncate(c.files.CRLFile, 10)) }, false},
		"missing list":   {func(c *certifiedCall) { c.check(os.Remove(c.files.CRLFile)) }, false},
		"broken CA file": {func(c *certifiedCall) { c.check(os.Truncate(c.files.TrustedCAFile, 0)) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCertifiedCall(t)
			test.change(c)
			counted := c.port.ReviewCertificates() == 1
			withdrawn := listener.Withdrawn(c.server).Err() != nil
			synctest.Wait()
			if c.server.Err() != nil {
				t.Errorf("%s: a call in flight has had no time to finish", name)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			for what, got := range map[string]bool{
				"counted": counted, "withdrawn": withdrawn, "closed": c.server.Err() != nil, "logged": strings.Contains(c.log.String(), "serial=7"),
			} {
				if got != test.withdraws {
					t.Errorf("%s: %s is %t", name, what, got)
				}
			}
		})
	}
}

func TestIdlePortNoticesARevocation(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		c := newCertifiedCall(t)
		c.check(c.ca.Revoke(c.files.CRLFile, c.leaf))
		time.Sleep(2 * time.Second)
		if listener.Withdrawn(c.server).Err() == nil || c.client.GetState() == connectivity.Ready {
			t.Error("the connection is still in use")
		}
	})
}
