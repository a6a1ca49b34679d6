// Package certs creates a CA and certificates signed by it, for development and tests. The CA's private key
// is stored unencrypted beside its certificate, so these certificates are not suitable for production.
package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/quartet-kv/quartet/services/lib/durable"
)

const (
	// authorityYears is the lifetime of a new CA. Its certificates end with it, because nothing renews them.
	authorityYears = 100
	// clockSkew is how long a certificate is valid before its creation.
	clockSkew = time.Hour
)

// authorityName is the base name of the authority's files.
const authorityName = "ca"

// authorityCommonName is the common name of a new CA. IsUser recognizes existing certificates by it.
const authorityCommonName = "Quartet development CA"

// Authority signs certificates.
type Authority struct {
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// Open returns the authority whose ca.crt and ca.key are in dir, and makes both
// if neither is there.
func Open(dir string) (*Authority, error) {
	a := &Authority{dir: dir}
	certPEM, err := os.ReadFile(a.path(authorityName, ".crt"))
	if errors.Is(err, fs.ErrNotExist) {
		return a, a.create()
	}
	if err != nil {
		return nil, err
	}
	keyPEM, err := os.ReadFile(a.path(authorityName, ".key"))
	if err != nil {
		return nil, err
	}
	certBlock, _ := pem.Decode(certPEM)
	keyBlock, _ := pem.Decode(keyPEM)
	if certBlock == nil || keyBlock == nil {
		return nil, fmt.Errorf("%s: ca.crt and ca.key are not PEM", dir)
	}
	if a.cert, err = x509.ParseCertificate(certBlock.Bytes); err != nil {
		return nil, fmt.Errorf("read ca.crt: %w", err)
	}
	if a.key, err = x509.ParseECPrivateKey(keyBlock.Bytes); err != nil {
		return nil, fmt.Errorf("read ca.key: %w", err)
	}
	return a, nil
}

func (a *Authority) create() error {
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return err
	}
	template, err := template(pkix.Name{CommonName: authorityCommonName}, time.Now().AddDate(authorityYears, 0, 0))
	if err != nil {
		return err
	}
	template.IsCA, template.BasicConstraintsValid = true, true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	if a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &a.key.PublicKey, a.key)
	if err != nil {
		return err
	}
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		return err
	}
	return a.write(authorityName, der, a.key)
}

// Request says what a certificate is for.
type Request struct {
	// File is the base name of the files.
	File string
	// CommonName is etcd's user when it is a client's certificate.
	CommonName string
	// Roles are what the holder may be towards daemons; see services/lib/dial.
	Roles []string
	// Hosts are names and IP addresses that the holder is reached at.
	Hosts []string
}

// Issue creates or replaces <File>.crt and <File>.key in the CA's directory. The certificate is valid for servers and
// clients, and expires with the CA.
func (a *Authority) Issue(r Request) (*x509.Certificate, error) {
	if time.Now().After(a.cert.NotAfter) {
		return nil, fmt.Errorf("%s has expired; move it and ca.key away to create a new CA", a.path(authorityName, ".crt"))
	}
	template, err := template(pkix.Name{CommonName: r.CommonName, OrganizationalUnit: r.Roles}, a.cert.NotAfter)
	if err != nil {
		return nil, err
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	for _, host := range r.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	if err := a.write(r.File, der, key); err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// Revoke writes a revocation list of the given certificates to path, in DER as
// etcd reads it.
func (a *Authority) Revoke(path string, revoked ...*x509.Certificate) error {
	now := time.Now()
	list := &x509.RevocationList{Number: big.NewInt(now.UnixNano()), ThisUpdate: now.Add(-clockSkew), NextUpdate: a.cert.NotAfter}
	for _, c := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: now})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, a.cert, a.key)
	if err != nil {
		return err
	}
	return durable.WriteFile(path, der, 0o644)
}

func template(subject pkix.Name, end time.Time) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	return &x509.Certificate{SerialNumber: serial, Subject: subject, NotBefore: time.Now().Add(-clockSkew), NotAfter: end}, nil
}

func (a *Authority) path(file, suffix string) string { return filepath.Join(a.dir, file+suffix) }

// write puts the key first: who finds a certificate finds its key.
func (a *Authority) write(file string, der []byte, key *ecdsa.PrivateKey) error {
	encoded, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}
	if err := durable.WriteFile(a.path(file, ".key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encoded}), 0o600); err != nil {
		return err
	}
	return durable.WriteFile(a.path(file, ".crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644)
}
