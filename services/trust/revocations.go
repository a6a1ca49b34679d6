package trust

//lint:file-ignore SA1019 Only the deprecated parser reads version 1 lists, which `openssl ca` writes without a CRL number.

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
)

// revocations is a file of revocation lists. It is safe for concurrent use.
type revocations struct {
	path string
	cas  *CAs
	log  *slog.Logger

	mu      sync.Mutex
	content []byte         // of the last read; nil if the file was unusable
	pool    *x509.CertPool // the CAs at the last read
	// serials has the revoked serial numbers by the name of their issuer.
	serials map[string]map[string]bool
}

// CheckRevocations returns the reason why a file of revocation lists is unusable.
func CheckRevocations(path string) error {
	return (&revocations{path: path, log: slog.New(slog.DiscardHandler)}).reload()
}

// reload reads the file. Any damage is an error, because the damaged part may revoke a certificate.
func (r *revocations) reload() error {
	content, err := os.ReadFile(r.path)
	pool := r.cas.Pool()
	if err != nil || (r.content != nil && pool == r.pool && bytes.Equal(content, r.content)) {
		return err
	}
	blocks, err := decode(content, "X509 CRL")
	if err != nil {
		return err
	}
	serials := make(map[string]map[string]bool)
	var foreign error
	for i, block := range blocks {
		list, err := x509.ParseDERCRL(block.Bytes)
		if err != nil {
			return fmt.Errorf("block %d is not a valid revocation list", i+1)
		}
		var name pkix.Name
		name.FillFromRDNSequence(&list.TBSCertList.Issuer)
		issuer := name.String()
		if serials[issuer] == nil {
			serials[issuer] = make(map[string]bool)
		}
		for _, entry := range list.TBSCertList.RevokedCertificates {
			serials[issuer][string(entry.SerialNumber.Bytes())] = true
		}
		signed := func(ca *x509.Certificate) bool { return ca.CheckCRLSignature(list) == nil }
		if r.cas != nil && !slices.ContainsFunc(r.cas.current().certs, signed) {
			foreign = fmt.Errorf("no CA in %s has signed the list of %q; unless that is an intermediate CA, this is the wrong list", r.cas.path, issuer)
		}
	}
	Warn(r.log, r.path, foreign)
	r.content = content
	r.pool = pool
	r.serials = serials
	return nil
}

// verify rejects a revoked certificate, and every certificate while the file is unusable. If the file has no list of a
// certificate's issuer, the serial numbers of all lists apply, as in etcd.
func (r *revocations) verify(state tls.ConnectionState) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.reload()
	if err != nil {
		r.content = nil
		Warn(r.log, r.path, fmt.Errorf("%w; every certificate is rejected until the revocation list is valid", err))
	}
	for _, cert := range state.PeerCertificates {
		if err != nil {
			return fmt.Errorf("read the revocation list %s: %w", r.path, err)
		}
		own := cert.Issuer.String()
		for issuer, serials := range r.serials {
			if serials[string(cert.SerialNumber.Bytes())] && (issuer == own || r.serials[own] == nil) {
				return fmt.Errorf("certificate serial %x revoked by %s", cert.SerialNumber, r.path)
			}
		}
	}
	return nil
}
