package etcdflags

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// certificateYearsMax keeps the validity of a self-signed certificate within a time.Duration.
const certificateYearsMax = 290

func (c *Config) on(flag string) bool { return c.values[flag] == "true" }

func (c *Config) list(flag string) []string {
	return slices.DeleteFunc(strings.Split(c.values[flag], ","), func(s string) bool { return s == "" })
}

// security reads the flags about certificates. console reports whether the member has a console,
// which uses the certificate even if no URL has the scheme https.
func (c *Config) security(console bool) (problems []error) {
	v := c.values
	years := min(c.integer("self-signed-cert-validity"), certificateYearsMax)
	if years == 0 && c.on("peer-auto-tls") && v["peer-cert-file"] == "" {
		problems = append(problems, errors.New("--self-signed-cert-validity=0: --peer-auto-tls needs a validity of at least 1 year"))
	}
	if years == 0 && v["cert-file"] != "" {
		years = 1 // etcd checks the validity only when it generates a certificate
	}
	urls := slices.Concat(c.Gateway.ClientListen, c.Gateway.ClientHTTPListen, c.Gateway.MetricsListen)
	if !console && !slices.ContainsFunc(urls, isSecure) {
		// etcd does not read these files then, so they may be missing.
		for _, flag := range []string{"cert-file", "key-file", "client-crl-file"} {
			if v[flag] != "" {
				c.WithoutEffect = append(c.WithoutEffect, "--"+flag+"="+v[flag]+" without an https client URL")
				v[flag] = ""
			}
		}
	}
	if c.on("auto-tls") && v["cert-file"] == "" && slices.ContainsFunc(urls, isSecure) && (c.on("client-cert-auth") || v["trusted-ca-file"] != "") {
		c.warn("etcd ignores --client-cert-auth and --trusted-ca-file when it generates a certificate for --auto-tls, " +
			"but Quartet requires client certificates; remove both flags to accept clients without one")
	}
	problems = append(problems, c.setClientTLS())
	c.Gateway.TLS.AutoDir = filepath.Join(c.DataDir, "fixtures", "client")
	c.Gateway.TLS.AutoYears = uint(years)
	problems = append(problems, c.Gateway.TLS.Validate())
	for _, u := range urls {
		if isSecure(u) && v["cert-file"] == "" && !c.Gateway.TLS.Auto {
			problems = append(problems, fmt.Errorf("TLS key/cert (--cert-file, --key-file) must be provided for client url %s with HTTPS scheme", u))
		}
	}
	return append(problems, c.peerSecurity()...)
}

func isSecure(u string) bool {
	return strings.HasPrefix(u, "https://") || strings.HasPrefix(u, "unixs://")
}
