package harness

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/certs"
)

// setUpMutualTLS issues one certificate for all members and clients, and adds it to the options.
func (c *Cluster) setUpMutualTLS() error {
	dir := filepath.Join(c.dir, "certs")
	authority, err := certs.Open(dir)
	if err != nil {
		return err
	}
	if _, err := authority.Issue(certs.Request{File: "member", CommonName: "member", Hosts: []string{"127.0.0.1"}}); err != nil {
		return err
	}
	ca, cert, key := filepath.Join(dir, "ca.crt"), filepath.Join(dir, "member.crt"), filepath.Join(dir, "member.key")
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return err
	}
	caPEM, err := os.ReadFile(ca)
	if err != nil {
		return err
	}
	c.opts.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	c.opts.TLS.RootCAs.AppendCertsFromPEM(caPEM)
	for _, prefix := range []string{"--", "--peer-"} {
		c.opts.Args = append(slices.Clip(c.opts.Args),
			prefix+"cert-file="+cert, prefix+"key-file="+key, prefix+"trusted-ca-file="+ca, prefix+"client-cert-auth")
	}
	return nil
}
