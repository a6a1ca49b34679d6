package gatewayd

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strconv"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/quartet-kv/quartet/gatewayd/internal/audit"
	"github.com/quartet-kv/quartet/gatewayd/internal/authn"
	"github.com/quartet-kv/quartet/gatewayd/internal/health"
	"github.com/quartet-kv/quartet/gatewayd/internal/server"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// Validate implements daemon.Config. It reports every invalid setting, and reads the files of auth and of the initial keys.
func (c *Config) Validate() error {
	return errors.Join(c.checkAddresses(), c.TLS.Validate(), c.checkSecurity(), c.checkInitialKeys(), c.checkSizes(), c.checkDurations())
}

func (c *Config) checkAddresses() error {
	var all []error
	if len(c.ClientListen) == 0 {
		all = append(all, invalidFlag("client-listen", "", "specify an address such as 127.0.0.1:2379"))
	}
	if len(c.Consensus) == 0 {
		all = append(all, invalidFlag("consensus", "", "specify the address of at least one consensusd"))
	}
	anySecure := false
	for flag, addrs := range map[string][]string{
		"client-listen": c.ClientListen, "client-http-listen": c.ClientHTTPListen,
		"listen-metrics-urls": c.MetricsListen, "console-listen": c.ConsoleListen,
	} {
		for _, a := range addrs {
			addr, secure, err := server.ParseAddress(a, c.TLS.on())
			err = cmp.Or(err, socket.CheckAddress(addr))
			if err != nil {
				all = append(all, invalidFlag(flag, a, err.Error()))
			}
			anySecure = anySecure || secure
		}
	}
	if anySecure {
		all = append(all, c.TLS.checkFiles())
	}
	for _, u := range c.AdvertiseClientURLs {
		if !isClientURL(withScheme(u, "http")) {
			all = append(all, invalidFlag("advertise-client-urls", u, "invalid URL; use http://host:port"))
		}
	}
	return errors.Join(all...)
}

// checkSecurity also sets c.jwt and c.rootPassword.
func (c *Config) checkSecurity() (err error) {
	var all []error
	if c.jwt, err = authn.ParseTokens(c.AuthToken); err != nil {
		all = append(all, invalidFlag("auth-token", c.AuthToken, err.Error()))
	}
	if c.RootPasswordFile != "" {
		c.rootPassword, err = settings.ReadSecret(c.RootPasswordFile)
		if c.rootPassword.Text == "" {
			all = append(all, invalidFlag("root-password-file", c.RootPasswordFile, cmp.Or(err, errors.New("the password is empty")).Error()))
		}
	}
	all = append(all, authn.CheckPasswordLength(cmp.Or(c.rootPassword.Text, c.RootPassword)))
	if err := audit.CheckPath(c.AuditLogFile); err != nil {
		all = append(all, invalidFlag("audit-log-file", c.AuditLogFile, err.Error()))
	}
	return errors.Join(all...)
}

func (c *Config) checkSizes() error {
	shares := c.shares()
	all := []error{
		atLeast("max-request-bytes", c.RequestBytesMax, 1),
		atLeast("max-txn-ops", c.TxnOpsMax, 0),
		atLeast("max-concurrent-streams", c.ConcurrentStreamsMax, 1),
		atLeast("memory-budget", c.MemoryBudget, 0),
		atLeast("watch-ring-bytes", shares.ring, 0),
		atLeast("unsent-bytes", shares.unsent, 1),
		atLeast("cache-bytes", shares.cache, 0),
	}
	if err := CheckCacheBytes(c.CacheBytes, c.MemoryLimit); err != nil {
		all = append(all, invalidFlag("cache-bytes", budget.Format(c.CacheBytes), err.Error()))
	}
	if c.BcryptCost < bcrypt.MinCost || c.BcryptCost > bcrypt.MaxCost {
		all = append(all, invalidFlag("bcrypt-cost", c.BcryptCost, fmt.Sprintf("use %d to %d", bcrypt.MinCost, bcrypt.MaxCost)))
	}
	if c.RequestBytesMax > RequestBytesCeiling {
		all = append(all, invalidFlag("max-request-bytes", c.RequestBytesMax, fmt.Sprintf("use at most %d", RequestBytesCeiling)))
	}
	return errors.Join(all...)
}

func (c *Config) checkDurations() error {
	all := []error{
		atLeast("election-timeout", c.ElectionTimeout, 10*time.Millisecond),
		atLeast("request-timeout", c.RequestTimeout, 0),
		atLeast("grpc-keepalive-min-time", c.PingIntervalMin, 0),
		atLeast("grpc-keepalive-interval", c.KeepaliveInterval, time.Second),
		atLeast("grpc-keepalive-timeout", c.KeepaliveTimeout, time.Nanosecond),
		atLeast("warning-apply-duration", c.WarningApplyDuration, 0),
		atLeast("warning-unary-request-duration", c.WarningUnaryDuration, 0),
		atLeast("max-connection-age", c.ConnectionAgeMax, 0),
		atLeast("auth-token-ttl", c.AuthTokenTTL, time.Second),
		atLeast("watch-progress-notify-interval", c.WatchProgressInterval, 100*time.Millisecond),
	}
	if c.StalenessMax != 0 {
		all = append(all, atLeast("max-staleness", c.StalenessMax, health.StalenessMin))
		if c.shares().cache == 0 {
			all = append(all, invalidFlag("max-staleness", c.StalenessMax, "the gateway needs a cache; remove --cache-bytes=0"))
		}
	}
	if c.RegistrationTTL < 0 || c.RegistrationTTL%time.Second != 0 {
		all = append(all, invalidFlag("registration-ttl", c.RegistrationTTL, "use a positive number of whole seconds, such as 15s"))
	}
	return errors.Join(all...)
}

type quantity interface{ int | uint32 | ~int64 }

func atLeast[T quantity](flag string, value, least T) error {
	if value < least {
		return invalidFlag(flag, value, fmt.Sprint("use at least ", least))
	}
	return nil
}

func invalidFlag[T quantity | string](flag string, value T, remedy string) error {
	return fmt.Errorf("--%s=%v: %s", flag, value, remedy)
}

// checkFiles reads the files that a listener with TLS needs.
func (t *TLS) checkFiles() (err error) {
	switch {
	case t.CertFile != "" && t.KeyFile != "":
		_, _, err = trust.ServerConfig(t.TLSInfo, slog.Default())
	case t.TrustedCAFile != "": // the certificate of --auto-tls may not exist yet
		_, _, err = trust.ClientConfig(t.TLSInfo, slog.Default())
	}
	if err != nil {
		return fmt.Errorf("load the client TLS files (--cert-file, --key-file, --trusted-ca-file): %w", err)
	}
	return nil
}

func isClientURL(s string) bool {
	u, err := url.Parse(s)
	if err != nil {
		return false
	}
	switch u.Scheme {
	case "http", "https":
		_, _, err := net.SplitHostPort(u.Host)
		return err == nil
	case "unix", "unixs":
		return true
	}
	return false
}

// withScheme turns host:port into a URL, and leaves everything else unchanged.
func withScheme(addr, scheme string) string {
	_, port, _ := net.SplitHostPort(addr)
	_, err := strconv.ParseUint(port, 10, 16)
	if err != nil || isClientURL(addr) {
		return addr
	}
	return scheme + "://" + addr
}
