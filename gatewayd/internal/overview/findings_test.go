package overview

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/trust"
)

func TestFindingsOfAMemberWhoseDaemonsRespond(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*answers)
		want   []string
	}{
		"healthy":            {func(a *answers) { a.kept.DataBytes = 90 }, nil},
		"near the quota":     {func(a *answers) { a.kept.DataBytes = 91 }, []string{"ticket quota"}},
		"low disk":           {func(a *answers) { a.kept.DiskLow = true }, []string{"ticket disk"}},
		"lessor is cut off":  {func(a *answers) { a.lent.Leaderless = true }, []string{"ticket member"}},
		"short log":          {func(a *answers) { a.ordered.LogShortage = "has no room" }, []string{"ticket log"}},
		"stalled writes":     {func(a *answers) { a.ordered.WriteStall = "a log is full" }, []string{"page writes"}},
		"stalled disk":       {func(a *answers) { a.ordered.SlowestWrite = int64(time.Minute) }, []string{"ticket member"}},
		"detached store":     {func(a *answers) { a.ordered.StoreMissing = true }, []string{"ticket member"}},
		"detached lessor":    {func(a *answers) { a.lent.StoreLost = true }, []string{"ticket member"}},
		"store stays behind": {func(a *answers) { a.ejected = true }, []string{"ticket member"}},
		"the worst is first": {func(a *answers) {
			a.ordered.LogShortage = "has no room"
			a.kept.Alarms = []*storepb.Alarm{{Type: 1}}
		}, []string{"page alarm", "ticket log"}},
	} {
		a := answers{ordered: &consensuspb.Status{Leader: 1}, kept: &storepb.Status{QuotaBytes: 100}, lent: &leasepb.Status{}}
		c.change(&a)
		summary := summarize(cluster.View{Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1, Log: 1}}}}, []answers{a})
		var found findings
		found.addSpace(summary.Members[0], a)
		var got []string
		for _, f := range append(found, Judge(summary)...).sorted() {
			got = append(got, f.Severity+" "+f.Kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the findings are %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyAnExpiredLeafCertificatePages(t *testing.T) {
	s := &Server{CertFile: filepath.Join(t.TempDir(), "server.crt")}
	trust.Track(transport.TLSInfo{CertFile: s.CertFile})
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	for _, leaf := range []time.Duration{-time.Hour, time.Hour} {
		var chain []byte
		for _, left := range []time.Duration{leaf, -leaf} {
			template := &x509.Certificate{NotAfter: time.Now().Add(left)}
			der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
			chain = append(chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
			err = errors.Join(err, os.WriteFile(s.CertFile, chain, 0o600))
			if err != nil {
				t.Fatal(err)
			}
		}
		got := s.ExpiredCertificate()
		if (got != "") != (leaf < 0) {
			t.Errorf("with %v left, got %q", leaf, got)
		}
	}
}

func TestCheckOfAValidCertificateReadsNoOtherFile(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	write := func(left time.Duration) string {
		path := filepath.Join(t.TempDir(), "server.crt")
		template := &x509.Certificate{NotAfter: time.Now().Add(left)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		err = errors.Join(err, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	s := &Server{CertFile: write(time.Hour)}
	trust.Track(transport.TLSInfo{CertFile: s.CertFile, ClientCertFile: write(time.Hour), TrustedCAFile: write(time.Hour)})
	oneFile := testing.AllocsPerRun(20, func() { trust.ReadCertificates(s.CertFile) })
	got := testing.AllocsPerRun(20, func() { s.ExpiredCertificate() })
	if got >= 2*oneFile {
		t.Errorf("the check makes %v allocations, and reading one file makes %v", got, oneFile)
	}

	s.CertFile = write(-time.Hour)
	if s.ExpiredCertificate() != "" {
		t.Error("a certificate that no port uses is reported")
	}
}
