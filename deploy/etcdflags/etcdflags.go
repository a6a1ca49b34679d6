// Package etcdflags reads etcd's own command line, so that `quartet member`
// can stand where etcd stood: the same flags in both spellings, the same
// ETCD_* environment, the same defaults and the same complaints.
//
// Every flag of etcd is known here. It is used, or ignored and said so in the
// log, or refused when a user would rely on something that Quartet does not do.
package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/trace"
)

// Config is what `quartet member` uses of etcd's flags.
type Config struct {
	Name          string
	DataDir       string
	WALDir        string // etcd's WAL, if it is outside DataDir
	ListenPeer    []string
	AdvertisePeer []string // URLs
	Members       []Member
	Existing      bool // the member was added to a running cluster
	ForceNew      bool // make a cluster of one of the member's data
	LearnersMax   int
	TailEntries   int64 // of the log, kept for members that are behind
	Strict        bool  // refuse changes of the membership that could cost the quorum
	Token         string
	Heartbeat     time.Duration
	Election      time.Duration
	QuotaBytes    int64 // 0 is none
	CorruptCheck  time.Duration
	// Compaction and Retention are --auto-compaction-mode and -retention, which
	// leased checks.
	Compaction, Retention string
	LogLevel              string
	WithoutEffect         []string // "--flag=value", logged at INFO
	Warnings              []string // complete messages, logged at WARN
	// PeerTLS is between members, nil for plaintext.
	PeerTLS *transport.TLSInfo
	Peers   Peers
	Logs    Logs
	// Trace says where traces go.
	Trace trace.Config
	// Gateway is all that is about clients.
	Gateway gatewayd.Config
	values  map[string]string
}

// Member is one row of --initial-cluster.
type Member struct {
	Name     string
	PeerURLs []string
}

// Flags registers every flag of etcd on fs.
type Flags struct{ fs *pflag.FlagSet }

// Register adds etcd's flags to fs and returns what reads them later.
func Register(fs *pflag.FlagSet) *Flags {
	for _, f := range table {
		usage := map[kind]string{used: cmp.Or(usages[f.name], logUsages[f.name]), ignored: "without effect in Quartet", refused: "not supported"}[f.kind]
		if f.boolean {
			fs.Bool(f.name, f.value == "true", usage)
		} else {
			fs.String(f.name, f.value, usage)
		}
		if f.kind != used {
			_ = fs.MarkHidden(f.name)
		}
	}
	fs.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.TrimPrefix(name, experimental))
	})
	return &Flags{fs}
}

// experimental is in front of the names that many flags had until etcd 3.6.
const experimental = "experimental-"

var usages = map[string]string{
	"name":                           "name of this member",
	"data-dir":                       "data directory; <name>.etcd when empty",
	"listen-client-urls":             "URLs to listen on for clients",
	"advertise-client-urls":          "URLs that clients are told of",
	"listen-peer-urls":               "URLs to listen on for the other members",
	"initial-advertise-peer-urls":    "URLs that the other members reach this one at",
	"initial-cluster":                "name=URL of every member, comma-separated",
	"initial-cluster-state":          "new or existing",
	"discovery-srv":                  "DNS domain whose SRV records name the members, in place of --initial-cluster",
	"discovery-srv-name":             "suffix of the service's name in those records",
	"snapshot-catchup-entries":       "entries of the log that are kept for members that are behind, at least",
	"force-new-cluster":              "make a cluster of one of this member's data; writes may be lost",
	"max-learners":                   "most learners that wait to be promoted by hand",
	"strict-reconfig-check":          "refuse membership changes that could cost the quorum",
	"initial-cluster-token":          "token that tells clusters apart",
	"heartbeat-interval":             "milliseconds between heartbeats",
	"election-timeout":               "milliseconds without a leader before an election",
	"corrupt-check-time":             "time between comparisons of all keys with other members; 0 is never",
	"quota-backend-bytes":            "most bytes of keys and their history before the NOSPACE alarm; 0 is no bound",
	"auto-compaction-mode":           "periodic or revision",
	"auto-compaction-retention":      "history to keep: hours or a duration if periodic, else revisions; 0 keeps all",
	"max-request-bytes":              "largest request",
	"max-txn-ops":                    "most operations in a transaction",
	"watch-progress-notify-interval": "time between progress notifications",
	"listen-metrics-urls":            "further URLs for metrics and health checks",
	"listen-client-http-urls":        "URLs for JSON and plain HTTP; --listen-client-urls serves gRPC alone then",
	"cors":                           "origins that browsers may call from",
	"host-whitelist":                 "host names that HTTP requests without TLS may be for",
	"version":                        "print the version and exit",
	"config-file":                    "etcd's configuration file; no other flag or variable of etcd counts beside it",
	"auth-token":                     "kind of tokens: simple, or jwt,sign-method=...,priv-key=...,pub-key=...,ttl=...",
	"auth-token-ttl":                 "seconds that simple tokens live",
	"bcrypt-cost":                    "cost of hashing a new password",
	"max-concurrent-streams":         "most calls under way on one connection",
	"grpc-keepalive-min-time":        "least time between pings of a client",
	"grpc-keepalive-interval":        "time after which a silent client is pinged",
	"grpc-keepalive-timeout":         "time that a pinged client has to answer",
	"enable-grpc-gateway":            "serve the API in JSON",
	"enable-pprof":                   "serve Go's profiles under /debug/pprof",
	"metrics":                        "basic or extensive; the latter measures how long calls take",

	"enable-distributed-tracing":        "send traces to an OpenTelemetry collector",
	"distributed-tracing-address":       "the collector, which speaks OTLP over gRPC",
	"distributed-tracing-service-name":  "service that the traces are of; the same for all members",
	"distributed-tracing-instance-id":   "this member in traces; its name when empty",
	"distributed-tracing-sampling-rate": "requests in a million that are traced though no client asks for it",

	"auto-tls":                          "make a certificate towards clients",
	"cert-file":                         "certificate towards clients",
	"key-file":                          "key of --cert-file",
	"trusted-ca-file":                   "authority of clients' certificates",
	"client-cert-auth":                  "demand certificates from clients",
	"client-crl-file":                   "list of revoked client certificates, in DER",
	"client-cert-allowed-hostname":      "names of which a client's certificate must have one",
	"cipher-suites":                     "cipher suites for TLS 1.2",
	"tls-min-version":                   "TLS1.2 or TLS1.3",
	"tls-max-version":                   "TLS1.2 or TLS1.3; empty is the highest",
	"self-signed-cert-validity":         "years that a made certificate is valid for",
	"peer-auto-tls":                     "make a certificate towards the other members",
	"peer-cert-file":                    "certificate towards the other members",
	"peer-key-file":                     "key of --peer-cert-file",
	"peer-client-cert-file":             "certificate for calls to other members, if another one",
	"peer-client-key-file":              "key of --peer-client-cert-file",
	"peer-client-cert-auth":             "demand certificates from the other members",
	"peer-trusted-ca-file":              "authority of the other members' certificates",
	"peer-crl-file":                     "list of revoked certificates of members, in DER",
	"peer-cert-allowed-cn":              "common names that members' certificates may have",
	"peer-cert-allowed-hostname":        "names of which a member's certificate must have one",
	"peer-skip-client-san-verification": "let members call from elsewhere than their certificates say",
}

// Config reads the flags and their ETCD_* twins in environ (as os.Environ
// gives it), or the configuration file. It returns every violation at once.
func (f *Flags) Config(environ []string) (Config, error) {
	c := Config{values: make(map[string]string), Gateway: gatewayd.DefaultConfig()}
	own, problems := f.environment(environ)
	if path := f.fs.Lookup("config-file").Value.String(); path != "" {
		c.WithoutEffect, problems = f.file(path)
	}
	problems = append(problems, own...)
	for _, row := range table {
		set := f.fs.Lookup(row.name)
		v := set.Value.String()
		c.values[row.name] = v
		switch {
		case row.kind == ignored && set.Changed:
			c.WithoutEffect = append(c.WithoutEffect, "--"+row.name+"="+v)
		case row.kind == refused && v != row.value:
			problems = append(problems, fmt.Errorf("--%s=%s: Quartet asks no discovery service; name the members with --initial-cluster, or let DNS do it with --discovery-srv", row.name, v))
		}
	}
	problems = append(problems, c.addresses()...)
	problems = append(problems, c.logging()...)
	problems = append(problems, c.timing()...)
	problems = append(problems, c.tracing()...)
	problems = append(problems, c.cluster()...)
	problems = append(problems, c.clients()...)
	problems = append(problems, c.security()...)
	return c, errors.Join(problems...)
}

// environment sets flags that were not given from ETCD_*, and Quartet's own from
// QUARTET_MEMBER_*. As in etcd, a variable of etcd beside its flag is an error:
// one of the two is not what was meant.
func (f *Flags) environment(environ []string) (own, etcds []error) {
	env := make(map[string]string)
	for _, kv := range environ {
		if k, v, ok := strings.Cut(kv, "="); ok {
			env[strings.Replace(k, "ETCD_EXPERIMENTAL_", "ETCD_", 1)] = v
		}
	}
	f.fs.VisitAll(func(set *pflag.Flag) {
		prefix, problems := "ETCD_", &etcds
		if isOwn(set.Name) {
			prefix, problems = "QUARTET_MEMBER_", &own
		}
		key := prefix + strings.ToUpper(strings.ReplaceAll(set.Name, "-", "_"))
		v := env[key]
		switch {
		case v == "" || set.Changed && isOwn(set.Name):
		case set.Changed:
			*problems = append(*problems, fmt.Errorf("--%s: conflicting environment variable %s is shadowed by the flag; unset one of them", set.Name, key))
		default:
			if err := f.fs.Set(set.Name, v); err != nil {
				*problems = append(*problems, fmt.Errorf("%s=%s: %w", key, v, err))
			}
		}
	})
	return own, etcds
}

func (c *Config) addresses() (problems []error) {
	c.Name, c.DataDir, c.Token = c.values["name"], c.values["data-dir"], c.values["initial-cluster-token"]
	c.WALDir = c.values["wal-dir"]
	if c.DataDir == "" {
		c.DataDir = c.Name + ".etcd"
	}
	read := func(flag string, listen bool) (urls, addrs []string) {
		urls, addrs, err := parseURLs(flag, c.values[flag], listen)
		if err != nil {
			problems = append(problems, err)
		}
		return urls, addrs
	}
	_, c.ListenPeer = read("listen-peer-urls", true)
	g := &c.Gateway
	for flag, urls := range map[string]*[]string{
		"listen-client-urls": &g.ClientListen, "listen-client-http-urls": &g.ClientHTTPListen, "listen-metrics-urls": &g.MetricsListen,
	} {
		*urls, _ = read(flag, true)
	}
	g.AdvertiseClientURLs, _ = read("advertise-client-urls", false)
	c.AdvertisePeer, _ = read("initial-advertise-peer-urls", false)
	return problems
}

func (c *Config) timing() (problems []error) {
	number := func(flag string, unit time.Duration, least int64) int64 {
		return c.number(flag, unit, least, &problems)
	}
	c.Heartbeat = time.Duration(number("heartbeat-interval", time.Millisecond, 1))
	c.Election = time.Duration(number("election-timeout", time.Millisecond, 1))
	c.TailEntries = number("snapshot-catchup-entries", 1, 0)
	c.LearnersMax = int(number("max-learners", 1, 0))
	c.QuotaBytes = max(0, number("quota-backend-bytes", 1, math.MinInt64)) // etcd takes less than 0 for no bound
	c.Compaction, c.Retention = c.values["auto-compaction-mode"], c.values["auto-compaction-retention"]
	if c.Election < 5*c.Heartbeat {
		problems = append(problems, fmt.Errorf("--election-timeout=%s: should be at least as 5 times as --heartbeat-interval=%s", c.values["election-timeout"], c.values["heartbeat-interval"]))
	}
	if c.Election > 50*time.Second {
		problems = append(problems, fmt.Errorf("--election-timeout=%s: is too long, and should be set less than 50000", c.values["election-timeout"]))
	}
	var err error
	if c.CorruptCheck, err = time.ParseDuration(c.values["corrupt-check-time"]); err != nil || c.CorruptCheck < 0 {
		problems = append(problems, fmt.Errorf("--corrupt-check-time=%s: must be a duration such as 1h, or 0", c.values["corrupt-check-time"]))
	}
	return problems
}

func (c *Config) tracing() (problems []error) {
	samples := c.number("distributed-tracing-sampling-rate", 1, 0, &problems)
	if c.values["enable-distributed-tracing"] != "true" {
		return problems
	}
	c.Trace = trace.Config{
		Address: c.values["distributed-tracing-address"], PerMillion: int(samples),
		Service: c.values["distributed-tracing-service-name"], Instance: cmp.Or(c.values["distributed-tracing-instance-id"], c.Name),
	}
	if err := c.Trace.Validate(); err != nil {
		problems = append(problems, fmt.Errorf("--distributed-tracing-sampling-rate=%d: must be 0 to 1000000", samples))
	}
	return problems
}
