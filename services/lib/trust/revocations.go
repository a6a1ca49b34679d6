package trust

//lint:file-ignore SA1019 Only the deprecated parser reads version 1 lists, which `openssl ca` writes without a CRL number.

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
)

// lastRevocations maps the path of a file to its last intact content, as a revocations. Parsing a long list costs several
// times as much as a handshake, and any caller can start one.
var lastRevocations sync.Map

// revocations is the content of a file with its parsed lists.
type revocations struct {
	content []byte
	lists   []*pkix.CertificateList
}

// ReadRevocations reads a file and returns its lists, which the caller must not change. Any damage is an error, because
// the damaged part may revoke a certificate.
func ReadRevocations(path string) (lists []*pkix.CertificateList, err error) {
	content, readErr := os.ReadFile(path)
	entry, _ := lastRevocations.Load(path)
	last, known := entry.(revocations)
	if known && readErr == nil && bytes.Equal(content, last.content) {
		return last.lists, nil
	}
	values, err := decode(content)
	for i, value := range values {
		list, parseErr := x509.ParseDERCRL(value)
		if parseErr != nil {
			return nil, fmt.Errorf("block %d is not a valid revocation list; PKCS#12 and PKCS#7 are not supported", i+1)
		}
		lists = append(lists, list)
	}
	err = cmp.Or(readErr, err)
	if err == nil {
		lastRevocations.Store(path, revocations{content, lists})
	}
	return lists, err
}

// loadRevocations is ReadRevocations for a handshake. There is no fallback to the previous list, because the new list
// may revoke more certificates.
func loadRevocations(path string) ([]*pkix.CertificateList, error) {
	lists, err := ReadRevocations(path)
	if err != nil {
		err = fmt.Errorf("%s: %w; every certificate is rejected until the revocation list is valid", path, err)
	}
	return lists, err
}

// checkRevoked rejects a chain with a revoked certificate, and every chain while the file is unusable. As in etcd, it
// compares only serial numbers.
func checkRevoked(path string, chain []*x509.Certificate, cas *CAs, log *slog.Logger) (refusal error) {
	lists, problem := loadRevocations(path)
	if len(chain) > 0 {
		refusal = problem
	}
	for _, list := range lists {
		signed := func(ca *x509.Certificate) bool { return ca.CheckCRLSignature(list) == nil }
		if problem == nil && cas != nil && !slices.ContainsFunc(cas.current().certs, signed) {
			problem = fmt.Errorf("no CA in %s has signed the list of %q; unless that is an intermediate CA, this is the wrong list", cas.path, list.TBSCertList.Issuer)
		}
		for _, entry := range list.TBSCertList.RevokedCertificates {
			if slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.SerialNumber.CmpAbs(entry.SerialNumber) == 0 }) {
				refusal = fmt.Errorf("certificate serial %x revoked by %s", entry.SerialNumber, path)
			}
		}
	}
	Warn(log, path, problem)
	return refusal
}
