// Package trust reads certificates, keys, CAs and revocation lists, and builds TLS configurations from them. It logs
// every file that lacks its effect. It reports when the certificates of the process expire (expiry.go), and why its
// ports turn away connections (port.go).
//
// Each file is read by its path for each handshake. That covers every way to replace it, including the swap of a
// symbolic link by which Kubernetes updates a Secret. crypto/tls verifies chains and host names.
package trust

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"

	"google.golang.org/grpc/credentials"
)

// CAs is a file of CA certificates. It is safe for concurrent use. A nil *CAs stands for no file.
type CAs struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	bundle  bundle
	content []byte // of the last read; empty if it failed
}

// bundle has the certificates of a file.
type bundle struct {
	certs []*x509.Certificate
	pool  *x509.CertPool // never nil, which would trust the system's CAs
	// problem is set while the file is broken.
	problem error
}

// checkIssuers detects a server's or client's certificate in place of its CA's.
func (b bundle) checkIssuers() error {
	if slices.ContainsFunc(b.certs, func(c *x509.Certificate) bool { return c.IsCA || bytes.Equal(c.RawIssuer, c.RawSubject) }) {
		return nil
	}
	return errors.New("no certificate in the file is a CA, so only these exact certificates are trusted")
}

// NewCAs reads the file, or returns nil if path is empty. It logs a broken file, whose intact certificates count at
// this first read, as in etcd. An unreadable file trusts nobody.
func NewCAs(path string, log *slog.Logger) *CAs {
	if path == "" {
		return nil
	}
	content, readErr := os.ReadFile(path)
	first, err := parse(content)
	err = cmp.Or(readErr, err)
	if err != nil {
		first.problem = fmt.Errorf("%s: %w; usable CAs: %d", path, err, len(first.certs))
		Warn(log, path, first.problem)
	} else {
		Warn(log, path, first.checkIssuers())
	}
	return &CAs{path: path, log: log, bundle: first, content: content}
}

// Pool returns the CAs that the file has now. While the file is broken, it returns the previous CAs.
func (c *CAs) Pool() *x509.CertPool {
	if c == nil {
		return nil
	}
	return c.current().pool
}

func (c *CAs) current() bundle {
	c.mu.Lock()
	defer c.mu.Unlock()
	content, readErr := os.ReadFile(c.path)
	if bytes.Equal(content, c.content) {
		return c.bundle
	}
	c.content = content
	next, err := parse(content)
	err = cmp.Or(readErr, err)
	if err != nil {
		c.log.Warn("reloading the trusted CAs failed; the previous CAs stay in use", "path", c.path, "err", err)
		c.bundle.problem = fmt.Errorf("%s: %w; the previous CAs stay in use", c.path, err)
		return c.bundle
	}
	c.log.Info("reloaded the trusted CAs", "path", c.path)
	Warn(c.log, c.path, next.checkIssuers())
	c.bundle = next
	return next
}

// ReadCertificates returns the intact certificates of a file, and ignores everything else.
func ReadCertificates(path string) []*x509.Certificate {
	content, _ := os.ReadFile(path)
	found, _ := parse(content)
	return found.certs
}

// parse returns the intact certificates, and an error if the content has anything else.
func parse(content []byte) (bundle, error) {
	b := bundle{pool: x509.NewCertPool()}
	blocks, problem := decode(content)
	for i, block := range blocks {
		cert, err := x509.ParseCertificate(block)
		if err != nil {
			problem = cmp.Or(problem, fmt.Errorf("block %d is not a valid certificate; it may be a key, a revocation list, PKCS#12 or PKCS#7: %w", i+1, err))
			continue
		}
		b.pool.AddCert(cert)
		b.certs = append(b.certs, cert)
	}
	return b, problem
}

// Apply returns a copy of config for one handshake, as a client or a server, that trusts the current CAs.
func (c *CAs) Apply(config *tls.Config) *tls.Config {
	config = config.Clone()
	if pool := c.Pool(); pool != nil {
		config.RootCAs, config.ClientCAs = pool, pool
	}
	return config
}

// ClientCredentials returns gRPC credentials that verify each new connection against the current CAs.
func (c *CAs) ClientCredentials(config *tls.Config) credentials.TransportCredentials {
	return clientCredentials{credentials.NewTLS(config), c, config}
}

type clientCredentials struct {
	credentials.TransportCredentials
	cas    *CAs
	config *tls.Config
}

func (c clientCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(c.cas.Apply(c.config)).ClientHandshake(ctx, authority, conn)
}

func (c clientCredentials) Clone() credentials.TransportCredentials {
	return c.cas.ClientCredentials(c.config)
}
