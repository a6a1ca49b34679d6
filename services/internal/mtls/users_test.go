package mtls

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// sign returns a certificate with the subject, names and key usages of template. For brevity, it has the CA's key.
func sign(t *testing.T, ca tls.Certificate, template x509.Certificate) tls.Certificate {
	template.NotBefore = ca.Leaf.NotBefore
	template.NotAfter = ca.Leaf.NotAfter
	template.KeyUsage = x509.KeyUsageDigitalSignature
	der, err := x509.CreateCertificate(rand.Reader, &template, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	must(t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: ca.PrivateKey}
}

// bothCAs returns the CA of a, and a CA with another name. It adds the latter to a's CA file.
func (a authority) bothCAs(t *testing.T) (own, foreign tls.Certificate) {
	own, err := tls.LoadX509KeyPair(a.file("ca.crt"), a.file("ca.key"))
	must(t, err)
	template := *own.Leaf
	template.RawSubject = nil
	template.Subject = pkix.Name{CommonName: "etcd-ca"}
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, own.Leaf.PublicKey, own.PrivateKey)
	must(t, err)
	foreign.PrivateKey = own.PrivateKey
	foreign.Leaf, err = x509.ParseCertificate(der)
	must(t, err)
	bundle := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: own.Leaf.Raw})
	bundle = append(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	must(t, os.WriteFile(a.file("ca.crt"), bundle, 0o600))
	return own, foreign
}

func TestListenerRefusesUsers(t *testing.T) {
	ca := newAuthority(t)
	ca.keyPair(t, "server", "127.0.0.1")
	own, foreign := ca.bothCAs(t)
	client := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	for name, c := range map[string]struct {
		ca                                tls.Certificate
		commonName, units, hosts, allowed string
		usages                            []x509.ExtKeyUsage
		admitted                          bool
	}{
		"a user":                            {ca: foreign, commonName: "shop", units: "quartet-user", usages: both},
		"a user of 0.9.0":                   {ca: own, commonName: "shop", usages: both},
		"a user with a daemon's name":       {ca: own, commonName: "consensusd", usages: both},
		"a user with the peers' name":       {ca: own, commonName: "quartet-member", usages: both},
		"a user with the allowed peer name": {ca: own, commonName: "quartet-member", usages: both, allowed: "quartet-member"},
		"a user with an allowed role":       {ca: own, commonName: "gatewayd", units: "quartet-user", usages: both, allowed: "gatewayd"},
		"an allowed user":                   {ca: own, commonName: "shop", usages: both, allowed: "quartet-member shop", admitted: true},
		"a peer":                            {ca: own, commonName: "quartet-member", hosts: "db1", usages: both, admitted: true},
		"an allowed peer":                   {ca: own, commonName: "quartet-member", hosts: "db1", usages: both, allowed: "quartet-member", admitted: true},
		"a daemon without hosts":            {ca: own, commonName: "gatewayd", units: "gatewayd", usages: both, admitted: true},
		"another tool with the same CA":     {ca: own, commonName: "m1", usages: client, admitted: true},
		"a client of a foreign CA":          {ca: foreign, commonName: "m1", usages: client, admitted: true},
		"a peer of a foreign CA":            {ca: foreign, commonName: "m1", usages: both, admitted: true},
	} {
		t.Run(name, func(t *testing.T) {
			lis := memoryListener{bufconn.Listen(1 << 16)}
			secure, err := NewListener(lis, &transport.TLSInfo{
				CertFile: ca.file("server.crt"), KeyFile: ca.file("server.key"), TrustedCAFile: ca.file("ca.crt"),
				SkipClientSANVerify: true, AllowedCNs: strings.Fields(c.allowed),
			}, slog.New(slog.DiscardHandler))
			must(t, err)
			defer secure.Close()
			subject := pkix.Name{CommonName: c.commonName, OrganizationalUnit: strings.Fields(c.units)}
			err = lis.handshake(t, secure, sign(t, c.ca, x509.Certificate{Subject: subject, DNSNames: strings.Fields(c.hosts), ExtKeyUsage: c.usages}))
			if (err == nil) != c.admitted || err != nil && !strings.Contains(err.Error(), "--peer-cert-allowed-cn") {
				t.Errorf("got %v, want admitted=%t", err, c.admitted)
			}
		})
	}
}
