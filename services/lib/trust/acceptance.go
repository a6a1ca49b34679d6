package trust

import (
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"os"
	"slices"
	"time"
)

// Acceptance is what one version of a port's CA file and revocation list says about the clients that have completed their
// handshake. It is immutable. A broken file withdraws no certificate, because it may only be half written.
type Acceptance struct {
	caFile, crlFile os.FileInfo
	// cas is nil if the port has no CA file that can change.
	cas     []*x509.Certificate
	revoked map[string]bool // by serialKey
}

// Acceptance returns last if the port's files are unchanged, which costs one stat call for each. last may be nil.
func (p *Port) Acceptance(last *Acceptance) *Acceptance {
	caFile := statRegular(p.info.TrustedCAFile)
	crlFile := statRegular(p.info.CRLFile)
	if last != nil && sameVersion(last.caFile, caFile) && sameVersion(last.crlFile, crlFile) {
		return last
	}
	a := &Acceptance{caFile: caFile, crlFile: crlFile, revoked: make(map[string]bool)}
	if p.CAs != nil {
		a.cas = p.CAs.current().certs
	}
	if crlFile == nil {
		return a
	}
	lists, _ := ReadRevocations(p.info.CRLFile) // Findings reports a broken file
	for _, list := range lists {
		for _, entry := range list.TBSCertList.RevokedCertificates {
			a.revoked[serialKey(entry.SerialNumber)] = true
		}
	}
	return a
}

// Until returns the time up to which the port accepts the certificate of a connection. It is zero if the certificate is
// revoked, or if its CA was removed. Until verifies no signature, because the handshake has done so.
func (a *Acceptance) Until(state tls.ConnectionState) (until time.Time) {
	if slices.ContainsFunc(state.PeerCertificates, func(c *x509.Certificate) bool { return a.revoked[serialKey(c.SerialNumber)] }) {
		return until
	}
	for _, chain := range state.VerifiedChains {
		if a.cas != nil && !slices.ContainsFunc(a.cas, chain[len(chain)-1].Equal) {
			continue
		}
		if expiry := ExpiryOf(chain); expiry.After(until) {
			until = expiry
		}
	}
	return until
}

// ExpiryOf returns the time at which the first certificate of a chain expires. The chain must not be empty.
func ExpiryOf(chain []*x509.Certificate) time.Time {
	return slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// serialKey ignores the sign of a serial number, as checkRevoked does.
func serialKey(serial *big.Int) string { return string(serial.Bytes()) }

// statRegular returns nil unless path is a regular file.
func statRegular(path string) os.FileInfo {
	if path == "" {
		return nil
	}
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return info
}

func sameVersion(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size() && a.Mode() == b.Mode()
}
