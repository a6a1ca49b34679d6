// Package trust reloads a file of trusted CAs, so that a CA can be rotated without a restart. It also reports when
// the certificates of the process expire (expiry.go).
//
// The file is read by its path for each handshake, like certificates and keys. That covers every way to replace it,
// including the swap of a symbolic link by which Kubernetes updates a Secret. The package only supplies the pool:
// crypto/tls still verifies chains and host names.
package trust

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"os"
	"sync"

	"google.golang.org/grpc/credentials"
)

// CAs is a file of CA certificates. It is safe for concurrent use. A nil *CAs stands for no file.
type CAs struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	pool    *x509.CertPool // never nil, which would trust the system's CAs
	content []byte         // of the last read; empty if it failed
}

// NewCAs reads the file, or returns nil if path is empty. Callers validate the file with their other TLS files.
// At this first read the intact certificates of a broken file count, as in etcd.
func NewCAs(path string, log *slog.Logger) *CAs {
	if path == "" {
		return nil
	}
	c := &CAs{path: path, log: log}
	c.content, _ = os.ReadFile(path) // an unreadable file trusts nobody
	c.pool, _ = parse(c.content)
	return c
}

// Pool returns the CAs that the file has now. While the file is broken, it returns the previous CAs.
func (c *CAs) Pool() *x509.CertPool {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	content, err := os.ReadFile(c.path)
	if bytes.Equal(content, c.content) {
		return c.pool
	}
	c.content = content
	var pool *x509.CertPool
	if err == nil {
		pool, err = parse(content)
	}
	if err != nil {
		c.log.Warn("reloading the trusted CAs failed; the previous CAs stay in use", "path", c.path, "err", err)
		return c.pool
	}
	c.log.Info("reloaded the trusted CAs", "path", c.path)
	c.pool = pool
	return pool
}

// parse returns the certificates that it could read, and an error unless the content is an intact bundle.
func parse(content []byte) (*x509.CertPool, error) {
	pool, count := x509.NewCertPool(), 0
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return pool, err
		}
		pool.AddCert(cert)
		count++
	}
	if count == 0 {
		return pool, errors.New("the file has no PEM certificate")
	}
	for line := range bytes.Lines(content) { // pem.Decode skips a malformed block silently
		if bytes.HasPrefix(line, []byte("-----BEGIN")) {
			count--
		}
	}
	if count < 0 {
		return pool, errors.New("the file has a truncated or malformed PEM block")
	}
	return pool, nil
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
