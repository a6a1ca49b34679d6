package trust_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const day = 24 * time.Hour

// issued is a certificate with its key, and both in PEM.
type issued struct {
	*x509.Certificate
	signer   ed25519.PrivateKey
	crt, key string
}

// issue returns a certificate for the host name that is valid between two offsets from now. It is self-signed if by is nil.
func issue(t *testing.T, name string, by *issued, from, to time.Duration) *issued {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	c := &issued{signer: private, Certificate: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(to),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}}
	if by == nil {
		by = c
	}
	der, err := x509.CreateCertificate(rand.Reader, c.Certificate, by.Certificate, public, by.signer)
	must(t, err)
	c.Certificate, err = x509.ParseCertificate(der)
	must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	c.crt = toPEM("CERTIFICATE", string(der))
	c.key = toPEM("PRIVATE KEY", string(key))
	return c
}

// site is an open port whose certificate is valid for 10 days, and a caller. The CA and the caller's certificate last 100 days.
type site struct {
	t                  *testing.T
	info               transport.TLSInfo
	port               *trust.Port
	ca, server, caller *issued
	// sessions, unless nil, lets the caller resume its sessions.
	sessions tls.ClientSessionCache
}

func newSite(t *testing.T, kind socket.Kind) *site {
	dir := t.TempDir()
	s := &site{t: t, ca: issue(t, "ca", nil, -day, 100*day)}
	s.info = transport.TLSInfo{CertFile: dir + "/server.crt", KeyFile: dir + "/server.key", TrustedCAFile: dir + "/ca.crt", CRLFile: dir + "/crl"}
	s.server = issue(t, "server", s.ca, -day, 10*day)
	s.caller = issue(t, "caller", s.ca, -day, 100*day)
	s.repair()
	var err error
	s.port, err = trust.OpenPort(kind, s.info, slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(s.port.Close)
	return s
}

func (s *site) write(path, content string) { must(s.t, os.WriteFile(path, []byte(content), 0o600)) }

func (s *site) install(leaf *issued, rest string) {
	s.write(s.info.CertFile, leaf.crt+rest)
	s.write(s.info.KeyFile, leaf.key)
}

func (s *site) repair() {
	s.install(s.server, "")
	s.write(s.info.TrustedCAFile, s.ca.crt)
	s.write(s.info.CRLFile, version1(s.t, s.ca.Subject, s.ca.SerialNumber))
}

// renewal returns a server's certificate that is valid now.
func (s *site) renewal(by *issued) *issued { return issue(s.t, "server", by, -day, 50*day) }

// call returns the caller's error of a handshake, in which the caller presents a certificate and trusts a CA.
func (s *site) call(caller, ca *issued) error {
	l := bufconn.Listen(1 << 16)
	defer l.Close()
	go func() {
		conn, _ := l.Accept()
		secure := tls.Server(conn, s.port.CAs.Apply(s.port.Config))
		s.port.Record(secure, secure.Handshake())
		secure.Close()
	}()
	conn, err := l.Dial()
	must(s.t, err)
	defer conn.Close()
	defer synctest.Wait()
	config := &tls.Config{ServerName: "server", RootCAs: x509.NewCertPool(), ClientSessionCache: s.sessions}
	config.RootCAs.AddCert(ca.Certificate)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &tls.Certificate{Certificate: [][]byte{caller.Raw}, PrivateKey: caller.signer}, nil
	}
	_, err = io.ReadAll(tls.Client(conn, config))
	return err
}

// expectFindings matches the findings, as lines of "severity: detail", with a regular expression.
func expectFindings(t *testing.T, want string) {
	t.Helper()
	var lines []string
	for _, f := range trust.Findings() {
		lines = append(lines, f.Severity+": "+f.Detail)
	}
	got := strings.Join(lines, "\n")
	if !regexp.MustCompile("^" + want + "$").MatchString(got) {
		t.Errorf("the findings are %q, want %q", got, want)
	}
}

func TestPortServesOrReportsEachStateOfItsFiles(t *testing.T) {
	const served = "<nil>"
	const kept = ".*the previous key pair stays in use"
	for _, c := range []struct {
		name             string
		change           func(*site)
		caller, findings string
	}{
		{"renewed", func(s *site) { s.install(s.renewal(s.ca), "") }, served, ""},
		{"old key", func(s *site) { s.write(s.info.CertFile, s.renewal(s.ca).crt) }, served, "ticket: .*does not match" + kept},
		{"missing key", func(s *site) { must(s.t, os.Remove(s.info.KeyFile)) }, served, "ticket: .*no such file" + kept},
		{"empty certificate", func(s *site) { s.write(s.info.CertFile, "") }, served, "ticket: .*is empty" + kept},
		{"half a key", func(s *site) { s.write(s.info.KeyFile, s.server.key[:50]) }, served, "ticket: .*truncated" + kept},
		{"half a chain", func(s *site) {
			middle := issue(s.t, "middle", s.ca, -day, day)
			s.install(s.renewal(middle), middle.crt[:100])
		}, served, "ticket: .*truncated" + kept},
		{"expired renewal", func(s *site) { s.install(issue(s.t, "server", s.ca, -day, -1), "") }, served, "ticket: .*expired" + kept},
		{"early renewal", func(s *site) { s.install(issue(s.t, "server", s.ca, day, 50*day), "") }, served, "ticket: .*not valid before" + kept},
		{"early renewal that has become valid", func(s *site) {
			s.install(issue(s.t, "server", s.ca, day, 50*day), "")
			time.Sleep(20 * day)
		}, served, ""},
		{"renewal with an expired intermediate", func(s *site) {
			middle := issue(s.t, "middle", s.ca, -day, -1)
			s.install(s.renewal(middle), middle.crt)
		}, served, "ticket: .*CN=middle.* expired" + kept},
		{"expired certificate that no chain needs", func(s *site) { s.install(s.renewal(s.ca), issue(s.t, "old", nil, -day, -1).crt) }, served, ""},
		{"renewal with an expired cross-signed root", func(s *site) {
			s.install(s.renewal(s.ca), issue(s.t, "ca", issue(s.t, "old", nil, -day, day), -day, -1).crt)
		}, served, ""},
		{"leaf expires", func(*site) { time.Sleep(20 * day) }, "expired", "page: .*CN=server.* expired.*Z"},
		{"intermediate expires", func(s *site) {
			middle := issue(s.t, "middle", s.ca, -day, day)
			s.install(s.renewal(middle), middle.crt)
			must(s.t, s.call(s.caller, s.ca))
			time.Sleep(2 * day)
		}, "expired", "page: .*CN=middle.* expired.*Z"},
		{"kept pair expires", func(s *site) {
			s.write(s.info.KeyFile, "")
			time.Sleep(20 * day)
		}, "expired", "page: .*expired.*\nticket: .*is empty" + kept},
		{"certificate of another CA", func(s *site) { s.install(s.renewal(nil), "") }, "unknown authority", "page: .*server.crt was replaced.*"},
		{"certificate of another CA with the same name", func(s *site) {
			s.install(s.renewal(issue(s.t, "ca", nil, -day, day)), "")
		}, "unknown authority", "page: .*server.crt was replaced.*"},
		{"certificate for another host", func(s *site) { s.install(issue(s.t, "other", s.ca, -day, day), "") }, "valid for", "page: .*server.crt was replaced.*"},
		{"empty CA file", func(s *site) { s.write(s.info.TrustedCAFile, "") }, served, "ticket: .*the previous CAs stay in use"},
		{"missing CA file", func(s *site) { must(s.t, os.Remove(s.info.TrustedCAFile)) }, served, "ticket: .*no such file.*"},
		{"expired CA", func(s *site) { s.write(s.info.TrustedCAFile, issue(s.t, "old", nil, -day, -1).crt) }, "internal error", "page: .*no CA certificate that is valid now"},
		{"expired CA beside a valid one", func(s *site) { s.write(s.info.TrustedCAFile, issue(s.t, "ca", nil, -day, -1).crt+s.ca.crt) }, served, ""},
		{"another CA", func(s *site) { s.write(s.info.TrustedCAFile, issue(s.t, "other", nil, -day, day).crt) }, "unknown certificate authority", "page: .*ca.crt was replaced.*"},
		{"empty revocation list", func(s *site) { s.write(s.info.CRLFile, "") }, "internal error", "page: .*crl: the file is empty.*"},
		{"missing revocation list", func(s *site) { must(s.t, os.Remove(s.info.CRLFile)) }, "internal error", "page: .*no such file.*"},
		{"revoked caller", func(s *site) { s.write(s.info.CRLFile, version1(s.t, s.ca.Subject, s.caller.SerialNumber)) }, "bad certificate", ""},
	} {
		for kind, worst := range map[socket.Kind]string{socket.Client: "page", socket.Peer: "ticket"} {
			t.Run(c.name+", "+kind.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newSite(t, kind)
					c.change(s)
					err := s.call(s.caller, s.ca)
					if !strings.Contains(fmt.Sprint(err), c.caller) {
						t.Errorf("the caller gets %v, want %s", err, c.caller)
					}
					expectFindings(t, strings.ReplaceAll(c.findings, "page", worst))
					s.server = s.renewal(s.ca)
					s.repair()
					expectFindings(t, "")
					must(t, s.call(s.caller, s.ca))
				})
			})
		}
	}
}

func TestStrangersRaiseNoLastingFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, socket.Client)
		stranger := issue(t, "stranger", nil, -day, day)
		refused := func(caller, ca *issued, findings string) {
			t.Helper()
			if s.call(caller, ca) == nil {
				t.Fatal("the stranger is served")
			}
			expectFindings(t, findings)
		}
		refused(stranger, s.ca, "")
		refused(s.caller, stranger, "")

		s.install(s.renewal(s.ca), "")
		s.write(s.info.TrustedCAFile, s.ca.crt+issue(t, "next", nil, -day, day).crt)
		refused(s.caller, stranger, "")
		refused(stranger, s.ca, "")

		middle := issue(t, "middle", s.ca, -day, day)
		s.install(s.renewal(middle), middle.crt)
		refused(stranger, s.ca, "")
		refused(s.caller, stranger, "page: .*")
		time.Sleep(time.Minute)
		expectFindings(t, "")
		refused(s.caller, stranger, "page: .*")
		must(t, s.call(s.caller, s.ca))
		refused(s.caller, stranger, "")

		s.write(s.info.TrustedCAFile, s.ca.crt+s.ca.crt)
		refused(s.caller, stranger, "")

		s.write(s.info.CRLFile, "")
		s.port.Close()
		expectFindings(t, "")
	})
}

func TestResumedSessionHidesNoWrongCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, socket.Client)
		s.port.Config.SetSessionTicketKeys([][32]byte{{1}})
		s.sessions = tls.NewLRUClientSessionCache(1)
		must(t, s.call(s.caller, s.ca))
		s.install(issue(t, "other", s.ca, -day, day), "")
		expectFindings(t, "")
		must(t, s.call(s.caller, s.ca))
		s.sessions = nil
		_ = s.call(s.caller, s.ca)
		expectFindings(t, "page: .*server.crt was replaced.*")
	})
}

// Other TLS libraries accept certificates that Go cannot parse, such as a root with a negative serial number.
func TestChainThatGoCannotParseIsPresented(t *testing.T) {
	s := newSite(t, socket.Client)
	info := transport.TLSInfo{CertFile: t.TempDir() + "/chain.crt", KeyFile: s.info.KeyFile}
	s.write(info.CertFile, s.server.crt+toPEM("CERTIFICATE", "\x30\x03\x02\x01\xfb"))
	port, err := trust.OpenPort(socket.Client, info, slog.New(slog.DiscardHandler))
	must(t, err)
	defer port.Close()
	_, err = port.Config.GetCertificate(nil)
	must(t, err)
	expectFindings(t, "ticket: .*chain.crt.*")
}

// Anybody can send a hello, so it must not make the port parse an unchanged revocation list.
func TestHelloDoesNotParseTheRevocationListAgain(t *testing.T) {
	s := newSite(t, socket.Client)
	const lists = 2000
	s.write(s.info.CRLFile, strings.Repeat(version1(t, s.ca.Subject, s.ca.SerialNumber), lists))
	allocations := testing.AllocsPerRun(1, func() {
		_, err := s.port.Config.GetCertificate(nil)
		must(t, err)
	})
	if allocations > lists {
		t.Errorf("a hello makes %v allocations for %d lists", allocations, lists)
	}
}

func TestDialerPresentsTheLastPairThatThePortHasSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, socket.Peer)
		dialer, _, err := trust.ClientConfig(s.info, slog.New(slog.DiscardHandler))
		must(t, err)
		renewed := s.renewal(s.ca)
		s.install(renewed, "")
		expectFindings(t, "")
		s.write(s.info.KeyFile, "")
		pair, err := dialer.GetClientCertificate(nil)
		if err != nil || !pair.Leaf.Equal(renewed.Certificate) {
			t.Errorf("the dialer lacks the renewed pair: %v", err)
		}
	})
}

func TestGeneratedCertificateIsNeverReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir() + "/fixtures"
		_, etcdErr := transport.SelfCert(zap.NewNop(), dir, nil, 1)
		time.Sleep(400 * day)
		info, err := trust.SelfCert(dir, nil, 1)
		must(t, errors.Join(etcdErr, err))
		var log strings.Builder
		port, err := trust.OpenPort(socket.Client, info, slog.New(slog.NewTextHandler(&log, nil)))
		must(t, err)
		defer port.Close()
		expectFindings(t, "")
		if trust.Expiries()[info.CertFile] != 0 || log.Len() > 0 {
			t.Errorf("the expiries are %v, and the log has %q", trust.Expiries(), &log)
		}
	})
}
