package etcdflags

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/daemon"
)

func (c *Config) on(flag string) bool { return c.values[flag] == "true" }

func (c *Config) list(flag string) []string {
	return slices.DeleteFunc(strings.Split(c.values[flag], ","), func(s string) bool { return s == "" })
}

// security reads the flags about certificates. Files are read by who uses them, revocation lists here too.
func (c *Config) security() (problems []error) {
	v := c.values
	years, err := strconv.ParseUint(v["self-signed-cert-validity"], 10, 32)
	if err != nil || years == 0 {
		problems = append(problems, fmt.Errorf("--self-signed-cert-validity=%s: must be a number of years, 1 or more", v["self-signed-cert-validity"]))
	}
	c.Gateway.TLS = gatewayd.TLS{
		TLSInfo: transport.TLSInfo{
			CertFile: v["cert-file"], KeyFile: v["key-file"], TrustedCAFile: v["trusted-ca-file"],
			ClientCertAuth: c.on("client-cert-auth"), CRLFile: v["client-crl-file"], AllowedHostnames: c.list("client-cert-allowed-hostname"),
		},
		Auto: c.on("auto-tls"), AutoDir: filepath.Join(c.DataDir, "fixtures", "client"), AutoYears: uint(years),
		CipherSuites: c.list("cipher-suites"), MinVersion: v["tls-min-version"], MaxVersion: v["tls-max-version"],
	}
	if err := c.Gateway.TLS.Validate(); err != nil {
		problems = append(problems, err)
	}
	for _, u := range slices.Concat(c.Gateway.ClientListen, c.Gateway.ClientHTTPListen, c.Gateway.MetricsListen) {
		if isSecure(u) && v["cert-file"] == "" && !c.Gateway.TLS.Auto {
			problems = append(problems, fmt.Errorf("TLS key/cert (--cert-file, --key-file) must be provided for client url %s with HTTPS scheme", u))
		}
	}
	return append(problems, c.peerSecurity()...)
}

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

func isSecure(u string) bool {
	return strings.HasPrefix(u, "https://") || strings.HasPrefix(u, "unixs://")
}
