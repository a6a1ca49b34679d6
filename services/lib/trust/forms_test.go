package trust_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

func toPEM(kind, der string) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte(der)}))
}

func toDER(text string) string {
	block, _ := pem.Decode([]byte(text))
	return string(block.Bytes)
}

func toUTF16(order unicode.Endianness, text string) string {
	text, _ = unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	return text
}

func withoutLine(text string, i int) string {
	return strings.Join(slices.Delete(strings.Split(text, "\n"), i, i+1), "\n")
}

// pki is a directory with a CA, the pairs "good" and "revoked", and the revocation list "crl" in PEM.
type pki struct {
	t   *testing.T
	dir string
}

func newPKI(t *testing.T) pki {
	p := pki{t, t.TempDir() + "/"}
	ca, err := certs.Open(p.dir)
	must(t, err)
	_, err = ca.Issue(certs.Request{File: "good", CommonName: "good", Hosts: []string{"good"}})
	must(t, err)
	revoked, err := ca.Issue(certs.Request{File: "revoked"})
	must(t, err)
	must(t, ca.Revoke(p.dir+"crl", revoked))
	must(t, os.WriteFile(p.dir+"crl", []byte(toPEM("X509 CRL", p.read("crl"))), 0o600))
	return p
}

func (p pki) read(name string) string {
	content, err := os.ReadFile(p.dir + name)
	must(p.t, err)
	return string(content)
}

func (p pki) info(name string) transport.TLSInfo {
	return transport.TLSInfo{CertFile: p.dir + name + ".crt", KeyFile: p.dir + name + ".key", TrustedCAFile: p.dir + "ca.crt", CRLFile: p.dir + "crl", ServerName: "good"}
}

// connect returns the errors of both sides of a handshake, in which etcd's client presents the named certificate.
func (p pki) connect(server *tls.Config, name string) error {
	client, err := p.info(name).ClientConfig()
	must(p.t, err)
	l := bufconn.Listen(1 << 16)
	defer l.Close()
	served := make(chan error)
	go func() {
		conn, _ := l.Accept()
		served <- tls.Server(conn, server).Handshake()
	}()
	conn, err := l.Dial()
	must(p.t, err)
	defer conn.Close()
	return errors.Join(tls.Client(conn, client).Handshake(), <-served)
}

// form is a way to save a file. A form without a cause must have the effect of the plain file.
type form struct{ name, content, cause string }

// forms returns the forms of a file with one PEM block. The bundles have the blocks a and b.
func forms(text, a, b string) []form {
	der := toDER(text)
	return []form{
		{"PEM", text, ""},
		{"DER", der, ""},
		{"DER with a newline", der + "\n", ""},
		{"BOM", "\ufeff" + text, ""},
		{"CRLF", strings.ReplaceAll(text, "\n", "\r\n"), ""},
		{"CR", strings.ReplaceAll(text, "\n", "\r"), ""},
		{"UTF-16LE", toUTF16(unicode.LittleEndian, text), ""},
		{"UTF-16BE", toUTF16(unicode.BigEndian, text), ""},
		{"indented", "\t" + strings.ReplaceAll(text, "\n", " \n  "), ""},
		{"with text", "0 s:CN = Zürich\n" + text + "---\n", ""},
		{"bundle", a + b, ""},
		{"bundle with BOMs", "\ufeff" + a + "\ufeff" + b, ""},
		{"bundle without a newline", strings.TrimSpace(a) + "\ufeff" + b, ""},
		{"bundle of UTF-16", toUTF16(unicode.LittleEndian, a) + toUTF16(unicode.LittleEndian, b), ""},
		{"bundle of UTF-8 and UTF-16", a + toUTF16(unicode.LittleEndian, b), "mixes encodings"},
		{"bundle of UTF-16 and UTF-8", toUTF16(unicode.LittleEndian, a) + b, "mixes encodings"},
		{"bundle of both byte orders", toUTF16(unicode.LittleEndian, a) + toUTF16(unicode.BigEndian, b), "mixes encodings"},
		{"bundle of UTF-16 and DER", toUTF16(unicode.LittleEndian, a) + toDER(b), "malformed"},
		{"UTF-16 without a BOM", toUTF16(unicode.LittleEndian, text)[2:], "without a byte order mark"},
		{"C string", text + "\x00", ""},
		{"bundle of DER", toDER(a) + toDER(b), ""},
		{"bundle of DER and PEM", toDER(a) + b, ""},
		{"bundle of PEM and DER", a + toDER(b), "malformed"},
		{"bundle without a BEGIN", a + withoutLine(b, 0), "malformed"},
		{"bundle without a line", a + withoutLine(b, 2), "malformed"},
		{"truncated bundle", a + b[:100], "malformed"},
		{"truncated DER", der[:50], "malformed"},
		{"one line", strings.ReplaceAll(text, "\n", `\n`), "malformed"},
		{"commented out", "#" + strings.ReplaceAll(text, "\n", "\n#"), "empty"},
		{"trust settings", toPEM("TRUSTED CERTIFICATE", der+"\x30\x00"), "openssl x509"},
		{"encrypted PKCS#8", toPEM("ENCRYPTED PRIVATE KEY", "x"), "encrypted"},
		{"encrypted PEM", strings.Replace(toPEM("EC PRIVATE KEY", "x"), "\n", "\nProc-Type: 4,ENCRYPTED\n\n", 1), "encrypted"},
		{"PKCS#12", "\x30\x10\x02\x01\x03\x30\x0b\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01", "PKCS#12"},
		{"nothing", "", "empty"},
		{"directory", "", "is a directory"},
	}
}

func (f form) save(t *testing.T, path string) {
	must(t, os.RemoveAll(path))
	if f.name == "directory" {
		must(t, os.Mkdir(path, 0o700))
		return
	}
	must(t, os.WriteFile(path, []byte(f.content), 0o600))
}

func TestEveryFormIsReadOrNamed(t *testing.T) {
	p := newPKI(t)
	other := newPKI(t)
	ca, err := certs.Open(p.dir)
	must(t, err)
	must(t, ca.Revoke(p.dir+"older"))
	older := toPEM("X509 CRL", p.read("older"))
	var info transport.TLSInfo
	path := p.dir + "saved"
	for _, file := range []struct {
		name     string
		field    *string
		previous string
		a, b     string
	}{
		{"ca.crt", &info.TrustedCAFile, other.read("ca.crt"), other.read("ca.crt"), p.read("ca.crt")},
		{"crl", &info.CRLFile, older, older, p.read("crl")},
		{"good.crt", &info.CertFile, p.read("good.crt"), p.read("good.crt"), p.read("ca.crt")},
		{"good.key", &info.KeyFile, p.read("good.key"), p.read("good.key"), p.read("good.crt")},
	} {
		for _, f := range forms(p.read(file.name), file.a, file.b) {
			plain := slices.Contains([]string{"PEM", "CRLF", "with text", "bundle", "C string"}, f.name)
			if f.cause == "" && !plain && strings.HasPrefix(file.name, "good") { // etcd's library reads certificates and keys
				f.cause = "save it as plain PEM"
			}
			for when, first := range map[string]form{"start": f, "reload": {content: file.previous}} {
				name := file.name + ", " + f.name + ", " + when
				info = p.info("good")
				*file.field = path
				first.save(t, path)
				var log bytes.Buffer
				config, cas, err := trust.ServerConfig(info, slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))
				_, etcdErr := info.ServerConfig()
				if err != nil && etcdErr == nil {
					t.Errorf("%s: etcd starts, but: %v", name, err)
				}
				said := fmt.Sprint(&log, err)
				if err == nil {
					log.Reset()
					f.save(t, path)
					err = p.connect(cas.Apply(config), "good")
					if p.connect(cas.Apply(config), "revoked") == nil {
						t.Errorf("%s: a revoked certificate is accepted", name)
					}
				}
				if when == "reload" {
					said = fmt.Sprint(&log, err)
				}
				if f.cause == "" && (err != nil || strings.Contains(said, "WARN")) {
					t.Errorf("%s: %v; %s", name, err, said)
				}
				if f.cause != "" && (!strings.Contains(said, path) || !strings.Contains(said, f.cause) || strings.Count(log.String(), "WARN") > 1) {
					t.Errorf("%s: want the file and %q once, got %s", name, f.cause, said)
				}
			}
		}
	}
}

// version1 returns an unsigned revocation list without a version field.
func version1(t *testing.T, issuer pkix.Name, serial *big.Int) string {
	type body struct {
		Algorithm pkix.AlgorithmIdentifier
		Issuer    pkix.RDNSequence
		Time      time.Time
		Revoked   []pkix.RevokedCertificate
	}
	algorithm := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}}
	der, err := asn1.Marshal(struct {
		Body      body
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}{Body: body{algorithm, issuer.ToRDNSequence(), time.Now(), []pkix.RevokedCertificate{{SerialNumber: serial, RevocationTime: time.Now()}}}, Algorithm: algorithm})
	must(t, err)
	return toPEM("X509 CRL", string(der))
}

func TestRevocationLists(t *testing.T) {
	p := newPKI(t)
	cert, err := x509.ParseCertificate([]byte(toDER(p.read("good.crt"))))
	must(t, err)
	sameSerial := version1(t, pkix.Name{CommonName: "other"}, cert.SerialNumber)
	for _, c := range []struct{ name, content, warning, result string }{
		{"version 1", version1(t, cert.Issuer, cert.SerialNumber), "", "revoked by"},
		{"another CA of the same name", newPKI(t).read("crl"), "wrong list", "<nil>"},
		{"serial number of another CA, as in etcd", sameSerial, "wrong list", "revoked by"},
		{"a certificate", p.read("ca.crt"), "every certificate is rejected", "not a valid revocation list"},
	} {
		form{content: c.content}.save(t, p.dir+"crl")
		var log bytes.Buffer
		config, _, err := trust.ServerConfig(p.info("good"), slog.New(slog.NewTextHandler(&log, nil)))
		must(t, err)
		err = p.connect(config, "good")
		if !strings.Contains(log.String(), c.warning) || !strings.Contains(fmt.Sprint(err), c.result) {
			t.Errorf("%s: %v; log: %s", c.name, err, &log)
		}
	}
}

func TestReplacedCAFileIsJudgedAgain(t *testing.T) {
	p := newPKI(t)
	var log bytes.Buffer
	config, _, err := trust.ServerConfig(p.info("good"), slog.New(slog.NewTextHandler(&log, nil)))
	must(t, err)
	form{content: p.read("good.crt")}.save(t, p.dir+"ca.crt")
	must(t, p.connect(config, "good"))
	if !strings.Contains(log.String(), "wrong list") || !strings.Contains(log.String(), "is a CA") {
		t.Error(&log)
	}
}
