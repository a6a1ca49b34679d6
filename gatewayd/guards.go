package gatewayd

import (
	"crypto/tls"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/gatewayd/internal/server"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// registeredSettings returns the settings and the guards for the gateway's registration. A guard without effect is off.
func (c Config) registeredSettings() map[string]string {
	values := inherit.Abbreviate(c.settings())
	guard := func(flag string, on bool, elements ...string) {
		values[inherit.GuardPrefix+flag] = inherit.Unguarded
		if on {
			values[inherit.GuardPrefix+flag] = inherit.Set(elements...)
		}
	}
	t := c.TLS
	secure, _ := c.exposure(slices.Concat(c.ClientListen, c.ClientHTTPListen))
	for flag, addrs := range map[string][]string{"listen-client-urls": c.ClientListen, "listen-client-http-urls": c.ClientHTTPListen, "console-listen": c.ConsoleListen} {
		_, plaintext := c.exposure(addrs)
		guard(flag, secure || len(plaintext) == 0, plaintext...)
		if len(plaintext) > 0 {
			guard("host-whitelist", values["host-whitelist"] != "*", c.HostWhitelist...)
		}
	}
	verifies := secure && (t.ClientCertAuth || t.TrustedCAFile != "")
	guard("client-cert-auth", verifies)
	guard("client-cert-allowed-cn", verifies && len(t.AllowedCNs) > 0, t.AllowedCNs...)
	guard("client-cert-allowed-hostname", verifies && len(t.AllowedHostnames) > 0, t.AllowedHostnames...)
	for flag, path := range map[string]string{"trusted-ca-file": t.TrustedCAFile, "client-crl-file": t.CRLFile} {
		entries, ok := readEntries(path)
		if ok || path == "" || !verifies { // a broken file admits nobody new, so it is not compared
			guard(flag, verifies && ok, entries...)
		}
	}
	if secure {
		guard("tls-min-version", t.MinVersion == "TLS1.3")
		guard("tls-max-version", t.MaxVersion != "TLS1.2")
	}
	if secure && t.MinVersion != "TLS1.3" {
		guard("cipher-suites", true, cipherSuites(t.TLSInfo.CipherSuites)...)
	}
	guard("audit-log-file", c.AuditLogFile != "" && c.AuditLogFile != os.DevNull)
	guard("cors", values["cors"] != "*", c.CORS...)
	guard("without-json", c.WithoutJSON)
	guard("enable-pprof", !c.Profiles)
	return values
}

// exposure reports whether any address uses TLS, and lists who can connect without TLS.
func (c Config) exposure(addrs []string) (anySecure bool, plaintext []string) {
	for _, a := range addrs {
		addr, secure, _ := server.ParseAddress(a, c.TLS.on()) // Validate reports the error
		switch {
		case secure:
			anySecure = true
		case socket.IsLocal(addr):
			plaintext = append(plaintext, "this machine")
		default:
			plaintext = append(plaintext, "this machine", "other machines")
		}
	}
	return anySecure, plaintext
}

// cipherSuites names the suites that a server accepts with TLS 1.2. The names of TLS 1.3 have no "WITH".
func cipherSuites(configured []uint16) (names []string) {
	for _, s := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		if strings.Contains(s.Name, "WITH") && (slices.Contains(configured, s.ID) || (len(configured) == 0 && !s.Insecure)) {
			names = append(names, s.Name)
		}
	}
	return names
}

// readEntries returns the public keys of the CAs in a file, or its revoked serial numbers. ok is false if the file has
// neither a CA nor a revocation list.
func readEntries(path string) (entries []string, ok bool) {
	if fileVersion(path) == "" {
		return nil, false
	}
	for _, ca := range trust.ReadCertificates(path) {
		entries = append(entries, string(ca.RawSubjectPublicKeyInfo))
	}
	lists, _ := trust.ReadRevocations(path) // the listener reports a broken file
	for _, list := range lists {
		for _, revoked := range list.TBSCertList.RevokedCertificates {
			entries = append(entries, revoked.SerialNumber.String())
		}
	}
	return entries, len(lists)+len(entries) > 0
}

// fileVersion returns a text that changes with a regular file, and "" for any other path.
func fileVersion(path string) string {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return fmt.Sprint(info.ModTime(), info.Size(), info.Mode())
}
