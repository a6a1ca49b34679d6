package etcdflags

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// Peers holds the settings for traffic between members, beyond the fields of Config.
type Peers struct {
	// Plaintext lists the addresses of Config.ListenPeer that serve without TLS although
	// Config.PeerTLS is set.
	Plaintext []string
	// serverName, if set, must be in the certificates of other members. As in etcd, it is the domain of
	// --discovery-srv if no CA is given: a forged SRV record could name any host with a public certificate.
	serverName string
}

// PeerListenerTLS returns the TLS settings of an address of ListenPeer, or nil for plaintext.
func (c *Config) PeerListenerTLS(addr string) *transport.TLSInfo {
	if slices.Contains(c.Peers.Plaintext, addr) {
		return nil
	}
	return c.PeerTLS
}

// peerSecurity reads the TLS flags for traffic between members. Each peer URL has its own scheme, so a
// member that listens without TLS may still need these settings to connect to other members.
func (c *Config) peerSecurity() (problems []error) {
	urls, addrs, _ := parseURLs("listen-peer-urls", c.values["listen-peer-urls"], true) // addresses reports the error
	for i, u := range urls {
		if !isSecure(u) {
			c.Peers.Plaintext = append(c.Peers.Plaintext, addrs[i])
		}
		if first := urls[slices.Index(addrs, addrs[i])]; isSecure(first) != isSecure(u) {
			problems = append(problems, fmt.Errorf("--listen-peer-urls: %s and %s have the same address; use different ports", first, u))
		}
	}
	listensWithTLS := slices.ContainsFunc(urls, isSecure)
	c.warnAboutUnusedPeerFlags(listensWithTLS)
	if !listensWithTLS && !c.on("peer-auto-tls") && cmp.Or(c.values["peer-cert-file"], c.values["peer-trusted-ca-file"], c.Peers.serverName) == "" {
		return nil
	}
	v := c.values
	c.PeerTLS = &transport.TLSInfo{
		CertFile: v["peer-cert-file"], KeyFile: v["peer-key-file"], TrustedCAFile: v["peer-trusted-ca-file"], ServerName: c.Peers.serverName,
		ClientCertFile: v["peer-client-cert-file"], ClientKeyFile: v["peer-client-key-file"],
		ClientCertAuth: c.on("peer-client-cert-auth"), CRLFile: v["peer-crl-file"], SkipClientSANVerify: c.on("peer-skip-client-san-verification"),
		AllowedCNs: c.list("peer-cert-allowed-cn"), AllowedHostnames: c.list("peer-cert-allowed-hostname"),
		CipherSuites: c.Gateway.TLS.TLSInfo.CipherSuites, MinVersion: c.Gateway.TLS.TLSInfo.MinVersion, MaxVersion: c.Gateway.TLS.TLSInfo.MaxVersion,
	}
	if !listensWithTLS {
		return nil // a connection to an https URL reports invalid settings
	}
	if c.PeerTLS.Empty() && c.on("peer-auto-tls") {
		return problems // as in etcd, the generated certificate replaces the other settings
	}
	err := daemon.CheckRevocations("peer-crl-file", c.PeerTLS.CRLFile)
	if err != nil {
		c.warn("every peer certificate is rejected until the revocation list is valid: %v", err)
	}
	if len(c.PeerTLS.AllowedCNs) > 0 && len(c.PeerTLS.AllowedHostnames) > 0 {
		problems = append(problems, errors.New("--peer-cert-allowed-cn and --peer-cert-allowed-hostname are mutually exclusive"))
	}
	if c.PeerTLS.Empty() {
		problems = append(problems, errors.New("TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer URLs with HTTPS scheme"))
	}
	return problems
}

// warnAboutUnusedPeerFlags names the files and rules that a peer listener does not apply.
func (c *Config) warnAboutUnusedPeerFlags(listensWithTLS bool) {
	var set []string
	for _, name := range strings.Fields("cert-file key-file client-cert-file client-key-file trusted-ca-file crl-file cert-allowed-cn cert-allowed-hostname") {
		if v := c.values["peer-"+name]; v != "" {
			set = append(set, "--peer-"+name+"="+v)
		}
	}
	switch flags := strings.Join(set, " "); {
	case flags == "":
	case listensWithTLS && c.on("peer-auto-tls") && c.values["peer-cert-file"] == "":
		c.warn("%s: no effect, because --peer-auto-tls accepts every peer; set --peer-cert-file and --peer-key-file", flags)
	case len(c.Peers.Plaintext) > 0:
		c.warn("%s: no effect on the listener at %s, because its URL in --listen-peer-urls is not https", flags, strings.Join(c.Peers.Plaintext, ", "))
	}
}

// MakePeerCertificate makes the certificate that --peer-auto-tls asks for.
func (c *Config) MakePeerCertificate() error {
	if c.PeerTLS == nil || !c.PeerTLS.Empty() || !c.on("peer-auto-tls") {
		return nil
	}
	dir := filepath.Join(c.DataDir, "fixtures", "peer")
	if err := removeUnusableKeyPair(dir); err != nil {
		return fmt.Errorf("--peer-auto-tls: %w", err)
	}
	made, err := trust.SelfCert(dir, c.ListenPeer, c.Gateway.TLS.AutoYears)
	if err != nil {
		return fmt.Errorf("--peer-auto-tls: %w", err)
	}
	made.CipherSuites, made.MinVersion, made.MaxVersion = c.PeerTLS.CipherSuites, c.PeerTLS.MinVersion, c.PeerTLS.MaxVersion
	c.PeerTLS = &made
	return nil
}

// removeUnusableKeyPair removes a generated certificate and key that do not form a valid pair. SelfCert
// reuses any two files that exist, but writes them neither atomically nor durably.
func removeUnusableKeyPair(dir string) error {
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if _, err := tls.LoadX509KeyPair(cert, key); err == nil || errors.Is(err, fs.ErrPermission) {
		return err
	}
	return errors.Join(os.RemoveAll(key), os.RemoveAll(cert))
}

// Address returns the address of a URL: host:port, or unix:path.
func Address(u string) string {
	parsed, err := url.Parse(u)
	if err != nil {
		return u
	}
	if parsed.Scheme == "unix" || parsed.Scheme == "unixs" {
		return "unix:" + parsed.Opaque + parsed.Host + parsed.Path
	}
	return parsed.Host
}
