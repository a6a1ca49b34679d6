package trust

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

var (
	// lastPairs maps each pairFiles to an *atomic.Pointer[keyPair] with the pair in use. Listeners and dialers share the
	// pair, because a dialer may not have connected since several renewals.
	lastPairs sync.Map
	// generated has the paths of the certificates that SelfCert has returned.
	generated sync.Map
)

var errPairKept = errors.New("the previous key pair stays in use")

// SelfCert is etcd's function of that name. Nobody verifies such a certificate, so its dates are never reported.
func SelfCert(dir string, hosts []string, years uint) (transport.TLSInfo, error) {
	info, err := transport.SelfCert(zap.NewNop(), dir, hosts, years)
	if err == nil {
		generated.Store(info.CertFile, true)
	}
	return info, err
}

func isGenerated(path string) bool {
	_, ok := generated.Load(path)
	return ok
}

// pairFiles has the paths of a certificate chain and its key.
type pairFiles struct{ cert, key string }

// serverPair returns the files that info presents to callers.
func serverPair(info transport.TLSInfo) pairFiles { return pairFiles{info.CertFile, info.KeyFile} }

// clientPair returns the files that info presents to servers.
func clientPair(info transport.TLSInfo) pairFiles {
	return pairFiles{cmp.Or(info.ClientCertFile, info.CertFile), cmp.Or(info.ClientKeyFile, info.KeyFile)}
}

// keyPair is a certificate chain with its matching key. It is immutable.
type keyPair struct {
	tls.Certificate
	path  string
	chain []*x509.Certificate
	// damage is set if a part of the files is unreadable, such as a half-written intermediate certificate.
	damage error
}

// flaw returns why the other side of a handshake may reject the pair now.
func (p *keyPair) flaw(cas *CAs) error { return cmp.Or(p.damage, p.outdated(cas)) }

// outdated checks the dates of the pair's chain. A valid certificate in cas, which may be nil, can take the place of an
// expired one in the chain, such as a cross-signed root.
func (p *keyPair) outdated(cas *CAs) error {
	candidates := p.chain
	if cas != nil {
		candidates = slices.Concat(p.chain, cas.current().certs)
	}
	err := checkDates(p.Leaf, candidates)
	if err != nil {
		return fmt.Errorf("%s: %w", p.path, err)
	}
	return nil
}

// profile describes what callers verify in the pair, apart from its dates. A routine renewal has the same profile. If the
// certificate does not name the key of its issuer, each certificate has its own profile.
func (p *keyPair) profile() string {
	c := p.Leaf
	issuerKey := c.AuthorityKeyId
	if len(issuerKey) == 0 {
		issuerKey = c.Signature
	}
	return fmt.Sprintf("%x %x %x %q %v %d %d %d %d %x", c.RawIssuer, issuerKey, c.RawSubject, c.DNSNames, c.IPAddresses,
		c.KeyUsage, c.ExtKeyUsage, c.PublicKeyAlgorithm, c.SignatureAlgorithm, p.Certificate.Certificate[1:])
}

// piped reports whether only a handshake may read the files.
func (f pairFiles) piped() bool { return isPipe(f.cert) || isPipe(f.key) }

// read loads the files. It accepts each pair that crypto/tls can present, because other TLS libraries may accept a chain
// that Go cannot parse.
func (f pairFiles) read() (*keyPair, error) {
	pair, err := tls.LoadX509KeyPair(f.cert, f.key)
	damage := cmp.Or(CheckPEM(f.cert), CheckPEM(f.key))
	if err != nil {
		return nil, cmp.Or(damage, fmt.Errorf("%s with %s: %w", f.cert, f.key, err))
	}
	var chain []*x509.Certificate
	for i, der := range pair.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			damage = cmp.Or(damage, fmt.Errorf("%s: clients written in Go reject certificate %d: %w", f.cert, i+1, err))
			continue
		}
		chain = append(chain, cert)
	}
	pair.Leaf = chain[0] // LoadX509KeyPair has parsed the first certificate
	return &keyPair{pair, f.cert, chain, damage}, nil
}

func (f pairFiles) inUse() *atomic.Pointer[keyPair] {
	entry, _ := lastPairs.LoadOrStore(f, new(atomic.Pointer[keyPair]))
	return entry.(*atomic.Pointer[keyPair])
}

// current reads the files, and returns the pair to present and what is wrong with the files. Unusable files never
// replace the previous pair, and a pair with a flaw replaces only one that has a flaw too. The pair is nil only if the
// files have never been usable.
func (f pairFiles) current(cas *CAs) (*keyPair, error) {
	last := f.inUse().Load()
	next, problem := f.read()
	if next != nil && !isGenerated(f.cert) {
		problem = next.flaw(cas)
	}
	if last != nil && problem != nil && (next == nil || last.flaw(cas) == nil) {
		return last, fmt.Errorf("%w; %w", problem, errPairKept)
	}
	f.inUse().CompareAndSwap(last, next)
	return next, problem
}

// present returns the certificate for one handshake, and logs a problem of the files.
func (f pairFiles) present(cas *CAs, log *slog.Logger) (*tls.Certificate, error) {
	pair, problem := f.current(cas)
	Warn(log, f.cert, problem)
	if pair == nil {
		return nil, problem
	}
	return &pair.Certificate, nil
}

// checkDates returns an error if cert is not valid now, or if each of its chains through candidates has a certificate
// that is not. A candidate that no chain needs has no effect.
func checkDates(cert *x509.Certificate, candidates []*x509.Certificate) (err error) {
	now := time.Now()
	switch {
	case now.After(cert.NotAfter):
		return fmt.Errorf("the certificate %q expired at %s", cert.Subject, cert.NotAfter.Format(time.RFC3339))
	case now.Before(cert.NotBefore):
		return fmt.Errorf("the certificate %q is not valid before %s", cert.Subject, cert.NotBefore.Format(time.RFC3339))
	case bytes.Equal(cert.RawIssuer, cert.RawSubject):
		return nil
	}
	for i, issuer := range candidates {
		if bytes.Equal(cert.RawIssuer, issuer.RawSubject) {
			err = checkDates(issuer, slices.Concat(candidates[:i], candidates[i+1:]))
			if err == nil {
				break
			}
		}
	}
	return err
}
