package etcdflags

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/daemon"
)

// Peers holds the settings for traffic between members, beyond the fields of Config.
type Peers struct{}

// peerSecurity: members speak TLS with each other, or none does.
func (c *Config) peerSecurity() (problems []error) {
	urls := slices.Concat(strings.Split(c.values["listen-peer-urls"], ","), c.AdvertisePeer)
	for _, m := range c.Members {
		urls = append(urls, m.PeerURLs...)
	}
	if !slices.ContainsFunc(urls, isSecure) {
		return nil
	}
	for _, u := range urls {
		if !isSecure(u) {
			problems = append(problems, fmt.Errorf("peer URL %s beside others with https: all members must use https, or none", u))
		}
	}
	v := c.values
	c.PeerTLS = &transport.TLSInfo{
		CertFile: v["peer-cert-file"], KeyFile: v["peer-key-file"], TrustedCAFile: v["peer-trusted-ca-file"],
		ClientCertFile: v["peer-client-cert-file"], ClientKeyFile: v["peer-client-key-file"],
		ClientCertAuth: c.on("peer-client-cert-auth"), CRLFile: v["peer-crl-file"], SkipClientSANVerify: c.on("peer-skip-client-san-verification"),
		AllowedCNs: c.list("peer-cert-allowed-cn"), AllowedHostnames: c.list("peer-cert-allowed-hostname"),
		CipherSuites: c.Gateway.TLS.TLSInfo.CipherSuites, MinVersion: c.Gateway.TLS.TLSInfo.MinVersion, MaxVersion: c.Gateway.TLS.TLSInfo.MaxVersion,
	}
	if err := daemon.CheckRevocations("peer-crl-file", c.PeerTLS.CRLFile); err != nil {
		problems = append(problems, err)
	}
	if len(c.PeerTLS.AllowedCNs) > 0 && len(c.PeerTLS.AllowedHostnames) > 0 {
		problems = append(problems, errors.New("--peer-cert-allowed-cn and --peer-cert-allowed-hostname are mutually exclusive"))
	}
	if c.PeerTLS.Empty() && !c.on("peer-auto-tls") {
		problems = append(problems, errors.New("TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer URLs with HTTPS scheme"))
	}
	return problems
}

// MakePeerCertificate makes the certificate that --peer-auto-tls asks for.
func (c *Config) MakePeerCertificate() error {
	if c.PeerTLS == nil || !c.PeerTLS.Empty() || !c.on("peer-auto-tls") {
		return nil
	}
	made, err := transport.SelfCert(zap.NewNop(), filepath.Join(c.DataDir, "fixtures", "peer"), c.ListenPeer, c.Gateway.TLS.AutoYears)
	if err != nil {
		return fmt.Errorf("--peer-auto-tls: %w", err)
	}
	made.CipherSuites, made.MinVersion, made.MaxVersion = c.PeerTLS.CipherSuites, c.PeerTLS.MinVersion, c.PeerTLS.MaxVersion
	c.PeerTLS = &made
	return nil
}

// Address is where a URL is reached: its host and port.
func Address(u string) string {
	parsed, err := url.Parse(u)
	if err != nil {
		return u
	}
	return parsed.Host
}
