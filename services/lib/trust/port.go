package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/socket"
)

// refusalHold is how long a refused connection stays a finding. One refusal is too short for an alert, which waits a minute.
const refusalHold = 30 * time.Second

// ports has each open *Port of the process as a key.
var ports sync.Map

// Port is the TLS side of a listener. Findings examines it until it is closed. It is safe for concurrent use.
type Port struct {
	// Config and CAs are the results of ServerConfig.
	Config *tls.Config
	CAs    *CAs

	kind socket.Kind
	info transport.TLSInfo

	mu sync.Mutex
	// proven is what the port has used at its start or in its last complete handshake, and failed what it has used for refusal.
	proven, failed material
	refusal        error
	refusedAt      time.Time
}

// material identifies what a port presents and trusts at one time.
type material struct {
	profile string // see keyPair.profile
	pool    *x509.CertPool
}

// OpenPort reads the files of a listener, and adds them to Expiries and Findings.
func OpenPort(kind socket.Kind, info transport.TLSInfo, log *slog.Logger) (*Port, error) {
	config, cas, err := ServerConfig(info, log)
	if err != nil {
		return nil, err
	}
	Track(info)
	p := &Port{Config: config, CAs: cas, kind: kind, info: info}
	p.proven = p.material()
	ports.Store(p, true)
	return p, nil
}

// Close removes the port from Findings. It does nothing for a nil port.
func (p *Port) Close() { ports.Delete(p) }

func (p *Port) material() material {
	m := material{pool: p.CAs.Pool()}
	pair := serverPair(p.info).inUse().Load()
	if pair != nil {
		m.profile = pair.profile()
	}
	return m
}

// Record notes the result of a handshake, to find intact files that are wrong for the callers, such as another CA.
//
// Anybody can fail a handshake. So a failure counts only if a change of the files can explain it, and no handshake has
// succeeded since that change. A resumed session proves nothing, because it exchanges no certificates.
func (p *Port) Record(conn *tls.Conn, err error) {
	if conn.ConnectionState().DidResume {
		return
	}
	unverified, rejectsCaller := errors.AsType[*tls.CertificateVerificationError](err)
	// OpenSSL does not encrypt its alert about a server's certificate, which makes that alert a local error.
	alert, isAlert := errors.AsType[*net.OpError](err)
	rejected := isAlert && (alert.Op == "remote error" || alert.Op == "local error") && !isGenerated(p.info.CertFile)
	now := p.material()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.proven = now
		return
	case rejectsCaller && now.pool != p.proven.pool && accepts(p.proven.pool, unverified.UnverifiedCertificates):
		p.refusal = fmt.Errorf("no handshake has succeeded since %s was replaced, and the port rejects its callers: %w", p.info.TrustedCAFile, err)
	case rejected && now.profile != p.proven.profile:
		p.refusal = fmt.Errorf("no handshake has succeeded since %s was replaced, and callers reject the port: %w", p.info.CertFile, err)
	default:
		return
	}
	p.failed = now
	p.refusedAt = time.Now()
}

// accepts reports whether a port with these CAs accepts a caller's chain, which must not be empty.
func accepts(cas *x509.CertPool, chain []*x509.Certificate) bool {
	options := x509.VerifyOptions{Roots: cas, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(options)
	return err == nil
}

// recentRefusal returns the last failure that Record has counted, unless it is old or the files have changed again.
func (p *Port) recentRefusal() error {
	now := p.material()
	p.mu.Lock()
	defer p.mu.Unlock()
	if now != p.failed || now == p.proven || time.Since(p.refusedAt) > refusalHold {
		return nil
	}
	return p.refusal
}

// findings collects the findings about ports.
type findings struct{ diagnosis.List }

// add appends a finding unless cause is nil. refuses says whether new connections fail. Only a client port pages, because
// the cluster serves without one member.
func (all *findings) add(kind socket.Kind, refuses bool, cause error, remedy string) {
	if cause == nil || kind == socket.Metrics {
		return
	}
	finding, detail := diagnosis.PortFaulty, cause.Error()
	if refuses {
		detail = "new connections fail: " + detail
	}
	if refuses && kind == socket.Client {
		finding = diagnosis.ClientPortRefuses
	}
	all.Add(finding.With(remedy), kind.String(), detail)
}

// Findings returns why the client and peer ports of the process turn away new connections, or will after a restart. It
// reads the files again, as a handshake does. Listeners that share a file repeat its finding.
func Findings() []*gatewaypb.Finding {
	var all findings
	for _, u := range socket.Usages() {
		if time.Since(u.RefusedAt) <= refusalHold {
			all.add(u.Kind, true, u.Refusal, "raise the limit of open files, or find the callers that keep too many connections open")
		}
	}
	for p := range ports.Range {
		p.(*Port).examine(&all)
	}
	return all.List
}

// examine reads the port's files, and adds a finding for each fault.
func (p *Port) examine(all *findings) {
	for _, files := range slices.Compact([]pairFiles{serverPair(p.info), clientPair(p.info)}) {
		if isGenerated(files.cert) || files.piped() {
			continue
		}
		var outdated error
		pair, problem := files.current(p.CAs)
		if pair != nil {
			outdated = pair.outdated(p.CAs)
		}
		all.add(p.kind, true, outdated, "check the machine's clock; if it is right, renew that certificate, or remove it from the chain if no caller needs it; no restart is needed")
		if outdated == nil || errors.Is(problem, errPairKept) { // otherwise problem repeats the date
			all.add(p.kind, false, problem, "write a valid certificate chain and its key to these files; do not restart the process before that")
		}
	}
	if p.CAs != nil {
		all.add(p.kind, false, p.CAs.current().problem, "write valid CA certificates to the file; do not restart the process before that")
	}
	if !isPipe(p.info.CRLFile) {
		all.add(p.kind, true, checkGuards(p.info, p.CAs), "write a valid version of the file, which needs no restart")
	}
	all.add(p.kind, true, p.recentRefusal(), "put the previous file back, which needs no restart; then check the new file's CA, host names and key usage")
}
