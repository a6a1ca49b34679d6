package etcdflags

import (
	"cmp"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/crypto/bcrypt"

	"github.com/quartet-kv/quartet/gatewayd"
)

const (
	progressIntervalMin  = 100 * time.Millisecond // of etcd
	keepaliveIntervalMin = time.Second            // of gRPC
	txnOpsCeiling        = 1 << 26                // more operations than the largest request can hold
)

// clients reads the settings for client requests. c.Gateway holds the defaults, which replace
// the values that etcd treats as unset.
func (c *Config) clients() {
	g := &c.Gateway
	c.requestLimits()
	c.authentication()
	if d := c.duration("watch-progress-notify-interval"); d > 0 {
		g.WatchProgressInterval = max(d, progressIntervalMin)
		if d < progressIntervalMin {
			c.warn("--watch-progress-notify-interval=%v is below the minimum; using %v", d, progressIntervalMin)
		}
	}
	g.WarningApplyDuration = cmp.Or(max(0, c.duration("warning-apply-duration")), g.WarningApplyDuration)
	g.WarningUnaryDuration = cmp.Or(max(0, c.duration("warning-unary-request-duration")), g.WarningUnaryDuration)
	g.PingIntervalMin = max(0, c.duration("grpc-keepalive-min-time"))
	if interval, timeout := c.duration("grpc-keepalive-interval"), c.duration("grpc-keepalive-timeout"); interval > 0 && timeout > 0 {
		g.KeepaliveInterval, g.KeepaliveTimeout = max(interval, keepaliveIntervalMin), timeout
	}
	g.CORS, g.HostWhitelist = c.list("cors"), c.list("host-whitelist")
	g.ExtensiveMetrics, g.WithoutJSON = c.values["metrics"] == "extensive", !c.on("enable-grpc-gateway")
	g.Profiles = c.on("enable-pprof")
}

func (c *Config) requestLimits() {
	g := &c.Gateway
	switch n := c.integer("max-request-bytes"); {
	case n == 0:
		c.warn("--max-request-bytes=0 would reject every write; using the default, %d", g.RequestBytesMax)
	case n > gatewayd.RequestBytesCeiling:
		g.RequestBytesMax = gatewayd.RequestBytesCeiling
		c.warn("--max-request-bytes=%d is above Quartet's maximum; requests larger than %d bytes are rejected", n, g.RequestBytesMax)
	default:
		g.RequestBytesMax = int(n)
	}
	g.TxnOpsMax = int(min(c.integer("max-txn-ops"), txnOpsCeiling))
	g.ConcurrentStreamsMax = cmp.Or(uint32(min(c.integer("max-concurrent-streams"), math.MaxUint32)), g.ConcurrentStreamsMax)
}

func (c *Config) authentication() {
	g := &c.Gateway
	if token := c.values["auth-token"]; token != "" {
		g.AuthToken = token
	} else {
		c.warn("--auth-token is empty, which disables password logins in etcd; Quartet issues simple tokens; " +
			"create users with --no-password to allow only certificates")
	}
	g.AuthTokenTTL = cmp.Or(c.units("auth-token-ttl", time.Second), g.AuthTokenTTL)
	if cost := c.integer("bcrypt-cost"); cost >= int64(bcrypt.MinCost) && cost <= int64(bcrypt.MaxCost) {
		g.BcryptCost = int(cost)
	} else {
		c.warn("--bcrypt-cost=%d is outside %d to %d; using the default, %d", cost, bcrypt.MinCost, bcrypt.MaxCost, g.BcryptCost)
	}
}

// clientTLSFlags returns the gateway's TLS flags, bound to the fields of t.
func clientTLSFlags(t *gatewayd.TLS) *pflag.FlagSet {
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	t.AddFlags(fs)
	return fs
}

// clientTLSOptions returns an option of the member for each of the gateway's TLS flags.
func clientTLSOptions() (all []option) {
	clientTLSFlags(new(gatewayd.DefaultConfig().TLS)).VisitAll(func(f *pflag.Flag) {
		all = append(all, option{f.Name, strings.Trim(f.DefValue, "[]"), f.Usage})
	})
	return all
}

// setClientTLS passes the values of clientTLSOptions to the gateway. Lists have etcd's syntax, which has no quotes.
func (c *Config) setClientTLS() (err error) {
	clientTLSFlags(&c.Gateway.TLS).VisitAll(func(f *pflag.Flag) {
		list, ok := f.Value.(pflag.SliceValue)
		if ok {
			err = errors.Join(err, list.Replace(c.list(f.Name)))
		} else {
			err = errors.Join(err, f.Value.Set(c.values[f.Name]))
		}
	})
	return err
}
