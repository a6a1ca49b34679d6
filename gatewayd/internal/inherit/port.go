package inherit

import (
	"crypto/tls"
	"os"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// Port has the settings of a gateway that determine its guards.
type Port struct {
	// Secure is true if an address for gRPC or HTTP has TLS.
	Secure bool
	// PlainClients, PlainHTTP and PlainConsole are the addresses without TLS.
	PlainClients, PlainHTTP, PlainConsole []string
	TLS                                   *transport.TLSInfo
	RequiresTLS13, OffersTLS13            bool
	CORS, HostWhitelist                   []string
	AuditLogFile                          string
	WithoutJSON, Profiles                 bool
}

// Guards returns the values of the guards, by their keys in a registration. A guard without effect is off.
func (p Port) Guards() map[string]string {
	values := make(map[string]string)
	for _, g := range Guards {
		if value := g.value(p); value != "" {
			values[GuardPrefix+g.Flag] = value
		}
	}
	return values
}

// setIf returns the Set of a guard that is on, and otherwise Unguarded.
func setIf(on bool, elements ...string) string {
	if !on {
		return Unguarded
	}
	return Set(elements...)
}

// knownIf returns value if the guard can be compared, and otherwise "".
func knownIf(known bool, value string) string {
	if !known {
		return ""
	}
	return value
}

func hasWildcard(list []string) bool { return slices.Contains(list, "*") }

func (p Port) verifies() bool { return p.Secure && (p.TLS.ClientCertAuth || p.TLS.TrustedCAFile != "") }

func (p Port) allowedNames(names []string) string {
	return setIf(p.verifies() && len(names) > 0, names...)
}

// hosts returns the value of the host whitelist, which applies only without TLS.
func (p Port) hosts() string {
	restricts := len(p.HostWhitelist) > 0 && !hasWildcard(p.HostWhitelist)
	return knownIf(len(p.PlainClients)+len(p.PlainHTTP)+len(p.PlainConsole) > 0, setIf(restricts, p.HostWhitelist...))
}

// exposure returns who can connect to the addresses of one flag without TLS.
func (p Port) exposure(plain []string) string {
	var callers []string
	for _, addr := range plain {
		callers = append(callers, "this machine")
		if !socket.IsLocal(addr) {
			callers = append(callers, "other machines")
		}
	}
	return setIf(p.Secure || len(plain) == 0, callers...)
}

// cipherSuites names the suites that the port accepts with TLS 1.2. The names of TLS 1.3 have no "WITH".
func (p Port) cipherSuites() (names []string) {
	configured := p.TLS.CipherSuites
	for _, s := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		if strings.Contains(s.Name, "WITH") && (slices.Contains(configured, s.ID) || (len(configured) == 0 && !s.Insecure)) {
			names = append(names, s.Name)
		}
	}
	return names
}

// fileEntries returns the public keys of the CAs in a file, or its revoked serial numbers. A broken file admits nobody
// new, so it is not compared.
func (p Port) fileEntries(path string) string {
	if path == "" || !p.verifies() {
		return Unguarded
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	var entries []string
	for _, ca := range trust.ReadCertificates(path) {
		entries = append(entries, string(ca.RawSubjectPublicKeyInfo))
	}
	lists, _ := trust.ReadRevocations(path) // the listener reports a broken file
	for _, list := range lists {
		for _, revoked := range list.TBSCertList.RevokedCertificates {
			entries = append(entries, revoked.SerialNumber.String())
		}
	}
	return knownIf(len(lists)+len(entries) > 0, Set(entries...))
}
