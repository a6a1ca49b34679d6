package etcdflags

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd"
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

func isSecure(u string) bool {
	return strings.HasPrefix(u, "https://") || strings.HasPrefix(u, "unixs://")
}
