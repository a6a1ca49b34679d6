package acceptance

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/durable"
)

// Each file gets a second certificate that ends tomorrow. Handshakes ignore it, because no chain needs it.
func TestOverviewWarnsOfEachCertificateThatExpires(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Args: []string{"--tls"}}, func(t *testing.T, tg *target) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, overview := newScene(t, tg).ctx, gatewaypb.NewOverviewClient(tg.client.ActiveConnection())
		await := func(end time.Time, sources ...string) {
			t.Helper()
			var last *gatewaypb.Cluster
			for clock.Sleep(ctx, 50*time.Millisecond) == nil {
				c, err := overview.Get(ctx, &gatewaypb.GetRequest{})
				if err != nil {
					continue
				}
				last = c
				warning := c.Members[0].Warning
				missing := slices.ContainsFunc(sources, func(s string) bool { return !strings.Contains(warning, s) })
				if !missing && strings.Count(warning, "valid until") == len(sources) && c.CertificatesExpire == end.Unix() {
					return
				}
			}
			t.Fatalf("want the end %d and warnings of %q, got %v", end.Unix(), sources, last)
		}
		dir := filepath.Join(tg.Dir(), "data", "quartet", "certs")
		read := func(name string) []byte {
			content, err := os.ReadFile(filepath.Join(dir, name))
			must(err)
			return content
		}
		block, _ := pem.Decode(read("ca.crt"))
		ca, err := x509.ParseCertificate(block.Bytes)
		must(err)
		if ca.NotAfter.Before(time.Now().AddDate(50, 0, 0)) {
			t.Errorf("the CA expires at %v", ca.NotAfter)
		}
		await(ca.NotAfter) // no certificate ends before the CA

		public, private, err := ed25519.GenerateKey(rand.Reader)
		must(err)
		short := &x509.Certificate{NotAfter: time.Now().AddDate(0, 0, 1)}
		der, err := x509.CreateCertificate(rand.Reader, short, short, public, private)
		must(err)
		files := []string{"ca.crt", "consensusd.crt", "stored.crt", "leased.crt", "gatewayd.crt"}
		for _, name := range append(files, "nats.crt") {
			content := append(read(name), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
			must(durable.WriteFile(filepath.Join(dir, name), content, 0o644))
		}
		must(errors.Join(tg.Kill(ctx, "nats"), tg.RestartWith("nats")))
		await(short.NotAfter, append(files, "NATS")...)
	}, harness.Split)
}

func TestEachDaemonReportsItsFailedRenewal(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Args: []string{"--tls"}}, func(t *testing.T, tg *target) {
		keys := []string{"consensusd.key", "stored.key", "leased.key", "gatewayd.key"}
		for _, name := range keys {
			err := os.Truncate(filepath.Join(tg.Dir(), "data", "quartet", "certs", name), 0)
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range keys {
			awaitFinding(t, tg.client.ActiveConnection(), "ticket", name)
		}
	}, harness.Split)
}

// awaitFinding waits for a finding about a port whose detail contains a text.
func awaitFinding(t *testing.T, conn grpc.ClientConnInterface, severity, text string) {
	t.Helper()
	ctx := testContext(t)
	var last *gatewaypb.Cluster
	for clock.Sleep(ctx, 50*time.Millisecond) == nil {
		last, _ = gatewaypb.NewOverviewClient(conn).Get(ctx, &gatewaypb.GetRequest{}) // a failure has no findings
		for _, f := range last.GetFindings() {
			if f.Kind == "port" && f.Severity == severity && strings.Contains(f.Detail, text) {
				return
			}
		}
	}
	t.Fatalf("want a %s about %q, got %v", severity, text, last.GetFindings())
}
