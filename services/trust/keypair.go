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
func (p *keyPair) flaw() error { return cmp.Or(p.damage, p.outdated(nil)) }

// outdated is checkDates for the pair's chain, which cas may continue.
func (p *keyPair) outdated(cas []*x509.Certificate) error {
	err := checkDates(p.Leaf, slices.Concat(p.chain, cas))
	if err != nil {
		return fmt.Errorf("%s: %w", p.path, err)
	}
	return nil
}

// piped reports whether only a handshake may read the files.
func (f pairFiles) piped() bool { return isPipe(f.cert) || isPipe(f.key) }

func (f pairFiles) read() (*keyPair, error) {
	pair, err := tls.LoadX509KeyPair(f.cert, f.key)
	damage := cmp.Or(CheckPEM(f.cert), CheckPEM(f.key))
	if err != nil {
		return nil, cmp.Or(damage, fmt.Errorf("%s with %s: %w", f.cert, f.key, err))
	}
	chain, err := x509.ParseCertificates(slices.Concat(pair.Certificate...))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.cert, err)
	}
	pair.Leaf = chain[0]
	return &keyPair{pair, f.cert, chain, damage}, nil
}

func (f pairFiles) inUse() *atomic.Pointer[keyPair] {
	entry, _ := lastPairs.LoadOrStore(f, new(atomic.Pointer[keyPair]))
	return entry.(*atomic.Pointer[keyPair])
}

// current reads the files, and returns the pair to present and what is wrong with the files. Unusable files never
// replace the previous pair, and a pair with a flaw replaces only one that has a flaw too. The pair is nil only if the
// files have never been usable.
func (f pairFiles) current() (*keyPair, error) {
	last := f.inUse().Load()
	next, problem := f.read()
	if next != nil && !isGenerated(f.cert) {
		problem = next.flaw()
	}
	if last != nil && problem != nil && (next == nil || last.flaw() == nil) {
		return last, fmt.Errorf("%w; %w", problem, errPairKept)
	}
	f.inUse().CompareAndSwap(last, next)
	return next, problem
}

// present returns the certificate for one handshake, and logs a problem of the files.
func (f pairFiles) present(log *slog.Logger) (*tls.Certificate, error) {
	pair, problem := f.current()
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
