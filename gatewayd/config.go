package gatewayd

import (
	"math"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/crypto/bcrypt"

	"github.com/quartet-kv/quartet/gatewayd/internal/authn"
	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// Config is the configuration of a gateway. DefaultConfig has the defaults.
type Config struct {
	// ClientListen are the addresses (host:port, unix:path or URLs) that clients
	// connect to. One without a scheme has TLS if there is a certificate.
	ClientListen []string
	// ClientHTTPListen, if any, are addresses for JSON and plain HTTP; those of
	// ClientListen serve gRPC alone then.
	ClientHTTPListen []string
	// MetricsListen are further addresses for metrics and health checks alone.
	MetricsListen []string
	// ConsoleListen are addresses for the page that shows the cluster.
	ConsoleListen []string
	// ConsoleWrites lets the console create, change and delete keys. A gateway does not inherit it from the members.
	ConsoleWrites bool
	// CORS has the origins of the web pages that may use the HTTP routes. "*" allows all, and an empty list none.
	CORS []string
	// HostWhitelist has the hosts that HTTP requests without TLS may name. With "*" or an empty list, programs may use any
	// name. Browsers may use only the listed names, those of AdvertiseClientURLs, localhost and IP addresses.
	HostWhitelist []string
	// TLS towards clients.
	TLS TLS
	// AdvertiseClientURLs are how clients reach the gateway, as told in member
	// lists; empty is made of ClientListen.
	AdvertiseClientURLs []string
	// AdaptClientURLs makes the client URLs in a member list depend on the address that the client has dialed.
	AdaptClientURLs bool
	// BackupStatusFile is the file from which the status reads the age of the backup, or "".
	BackupStatusFile string
	// Fallback marks the gateway of a member that wants no clients. Member lists have its URLs only if the cluster has no
	// separate gateway, or if the member is down. It has no flag.
	Fallback bool
	// Consensus are addresses of members' consensusd; one that answers is
	// enough to find the others.
	Consensus []string
	// LocalConsensus is the address of a consensusd in the same process, if any. The gateway
	// then serves only that member's history. It has no flag.
	LocalConsensus string
	// Name is the stable name of this gateway, unlike that of any other; empty
	// is made of the host's name and the first listening address.
	Name string
	// NameFromDNS replaces the default of Name with the first label of the host's reverse DNS record.
	NameFromDNS bool
	// Member is the member, by name or id in hex, that the gateway speaks for;
	// empty is the one that the fewest gateways speak for.
	Member string
	// LearnerWatches lets clients watch at a gateway that speaks for a learner. etcd
	// refuses that. Whatever such a gateway answers has FromLearner in its metadata.
	LearnerWatches bool
	// NATS lists the URLs of the NATS servers, separated by commas. If it is empty, the gateway follows a store.
	NATS string
	// Inherit takes from the members each setting that clients can notice, if this Config has its default value. The
	// gateway then also refuses to serve if it lacks a guard on access that the members have. Inherit has no flag. Command
	// sets it, and exempts the flags that the user has specified.
	Inherit bool
	// specified has the flags that the command line, the environment or the configuration file has set, by name.
	specified map[string]*pflag.Flag
	// guards is nil without Inherit.
	guards *guardCheck
	// guardsPassed is guardCheck.passed, or nil without Inherit.
	guardsPassed <-chan struct{}

	// RequestBytesMax bounds an encoded command; a message may be 512 KiB
	// larger.
	RequestBytesMax int
	// TxnOpsMax bounds compares, and operations of each branch, of a
	// transaction with all that is nested in it.
	TxnOpsMax int
	// ConcurrentStreamsMax bounds the calls of one client connection that are
	// under way.
	ConcurrentStreamsMax uint32
	// PingIntervalMin is how often a client may ping; one that does so more often
	// is sent away. KeepaliveInterval and KeepaliveTimeout are when a silent client
	// is asked for a sign of life, and how long it may take.
	PingIntervalMin, KeepaliveInterval, KeepaliveTimeout time.Duration
	// WithoutJSON leaves out the API in JSON; Profiles serves Go's under /debug/pprof.
	WithoutJSON, Profiles bool

	// ExtensiveMetrics measures how long calls take, as etcd's --metrics=extensive.
	ExtensiveMetrics bool

	// WarningApplyDuration and WarningUnaryDuration are the thresholds of the slow-request log; 0 disables one.
	WarningApplyDuration, WarningUnaryDuration time.Duration
	// AuditLogFile receives the audit log. "-" is the standard output, and empty disables the log.
	AuditLogFile string

	// AuthToken is etcd's kind of tokens: "simple", or "jwt," and options.
	AuthToken    string
	AuthTokenTTL time.Duration
	BcryptCost   int
	jwt          *authn.JWT // read by Validate, or inherited
	// RootPasswordFile names a file with a password for the user root. If it is set and auth has never been
	// enabled, the gateway creates that user and enables auth before it serves clients.
	RootPasswordFile string
	// RootPassword is used like the content of RootPasswordFile if no file is named.
	RootPassword string
	// NewClusterPassword is the value of RootPasswordVariable. It acts like RootPasswordFile, but only in a cluster that
	// has never stored anything. RootPasswordFile takes precedence.
	NewClusterPassword string
	rootPassword       settings.Secret // read from RootPasswordFile by Validate

	// InitialKeys names a file in the form of "quartet keys import". If the cluster has never had a key, the gateway
	// writes the file's keys in one transaction before it serves clients.
	InitialKeys string
	initialKeys initialKeys // read by Validate

	// ConnectionAgeMax is the age at which clientv3 is asked to reconnect; 0 disables that. Other clients keep their
	// connections. While the gateway has clearly more than its share, watches and keep-alives move away from such old connections.
	ConnectionAgeMax time.Duration
	// WatchProgressOnHandover sends a progress notification to every quiet watcher of clientv3 before its stream moves or
	// the gateway stops, even if the watcher has not asked for progress.
	WatchProgressOnHandover bool

	// ElectionTimeout is that of consensusd. It sets the least TTL of a lease,
	// and how long a leader may be missing before streams that require one end.
	ElectionTimeout time.Duration
	// RegistrationTTL is how long a dead gateway counts as running; 0 is 15 s. Member lists keep its URLs for some minutes.
	RegistrationTTL time.Duration
	// RequestTimeout bounds a request; 0 is 5 s and two election timeouts.
	RequestTimeout time.Duration
	// WatchProgressInterval is the time between progress notifications.
	WatchProgressInterval time.Duration
	// MemoryBudget is the memory in bytes that the gateway plans with; 0 selects default sizes. It
	// determines WatchRingBytesMax and CacheBytes where those are FromBudget.
	MemoryBudget int64
	// MemoryLimit is the memory in bytes that the whole process may need. Near it, the gateway delays and refuses requests.
	// With 0, it refuses none for lack of memory. It also determines UnsentBytesMax, if that is FromBudget.
	MemoryLimit int64
	// OtherMemory replaces the measurement of the process, for example in a simulation. It returns the bytes that are needed
	// apart from this gateway's clients, whose memory is then estimated. It must not block. nil measures the process.
	OtherMemory func() int64
	// WatchRingBytesMax bounds the recent events kept in memory for watchers.
	WatchRingBytesMax int
	// UnsentBytesMax bounds the large answers that clients have not read.
	UnsentBytesMax int64
	// UnfinishedBytesMax limits the memory of requests that clients have not finished sending. With a MemoryLimit, it also
	// sizes the turns of large requests. 0 selects half of MemoryLimit.
	UnfinishedBytesMax int64
	// CacheBytes bounds the memory for keys that reads are answered from without
	// asking a store; 0 is none.
	CacheBytes int64
	// CachePrefixes are those of the keys that are cached; none is all keys.
	CachePrefixes []string
	// StalenessMax is the age up to which a gateway that reaches no member serves serializable reads from its cache, and
	// keeps all watches open; 0 disables that.
	StalenessMax time.Duration
}

var memoryPolicy = budget.Policy{Min: MemoryBudgetMin, Default: defaultMemoryBudget}

// DefaultConfig returns etcd's defaults.
func DefaultConfig() Config {
	return Config{
		ClientListen:          []string{"127.0.0.1:2379"},
		TLS:                   TLS{AutoYears: 1, MinVersion: "TLS1.2"},
		RequestBytesMax:       1536 << 10,
		TxnOpsMax:             128,
		ConcurrentStreamsMax:  math.MaxUint32,
		PingIntervalMin:       5 * time.Second,
		KeepaliveInterval:     2 * time.Hour,
		KeepaliveTimeout:      20 * time.Second,
		AuthToken:             "simple",
		AuthTokenTTL:          5 * time.Minute,
		BcryptCost:            bcrypt.DefaultCost,
		ElectionTimeout:       time.Second,
		WatchProgressInterval: 10 * time.Minute,
		WarningApplyDuration:  100 * time.Millisecond,
		WarningUnaryDuration:  300 * time.Millisecond,
		WatchRingBytesMax:     FromBudget,
		UnsentBytesMax:        FromBudget,
		CacheBytes:            FromBudget,
	}
}

// AddFlags implements daemon.Config; the defaults are what c holds.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	fs.StringSliceVar(&c.ClientListen, "client-listen", c.ClientListen, "addresses on which to serve clients (host:port, unix:path or URL); an address without a scheme uses TLS if a certificate is configured")
	fs.StringSliceVar(&c.ClientHTTPListen, "client-http-listen", c.ClientHTTPListen, "separate addresses for the JSON API and other HTTP routes; if set, --client-listen serves only gRPC")
	fs.StringSliceVar(&c.MetricsListen, "listen-metrics-urls", c.MetricsListen, "additional addresses that serve only /metrics and the health checks")
	fs.StringSliceVar(&c.ConsoleListen, "console-listen", c.ConsoleListen, "addresses on which to serve the web console, which shows the cluster's status, keys and events; empty disables the console")
	fs.BoolVar(&c.ConsoleWrites, "console-writes", c.ConsoleWrites, "let the console create, change and delete keys")
	fs.StringSliceVar(&c.CORS, "cors", c.CORS, "origins of the web pages that may send requests, such as https://app.example; * allows all, and empty allows none")
	fs.StringSliceVar(&c.HostWhitelist, "host-whitelist", c.HostWhitelist, "host names accepted in HTTP requests without TLS; * or empty accepts any name, except that browsers and the console need a listed or advertised name, localhost or an IP address")
	c.TLS.AddFlags(fs)
	fs.StringSliceVar(&c.AdvertiseClientURLs, "advertise-client-urls", c.AdvertiseClientURLs, "client URLs of this gateway in the member list; host:port gets the scheme of the first --client-listen address; empty derives them from --client-listen")
	fs.StringVar(&c.BackupStatusFile, "backup-status-file", c.BackupStatusFile, "the --status-file of \"quartet backup run\"; if it exists, the status shows the backup's age")
	fs.BoolVar(&c.AdaptClientURLs, "adapt-client-urls", c.AdaptClientURLs, "adapt member lists to the address that the client has dialed: list either the loopback URLs or the others, or the dialed address if no URL has its host")
	fs.StringSliceVar(&c.Consensus, "consensus", c.Consensus, "consensusd addresses or peer URLs of the cluster's members (required); one reachable member is enough to discover the others")
	fs.StringVar(&c.Name, "name", c.Name, "unique name of this gateway, stable across restarts; empty derives it from the host name and the first --client-listen address")
	fs.BoolVar(&c.NameFromDNS, "name-from-dns", c.NameFromDNS, "without --name, use the first label of the host's reverse DNS record, which must be unique among the gateways; under Docker, this is the container's name")
	fs.StringVar(&c.Member, "member", c.Member, "name or hexadecimal ID of the member to bind to, whose ID and status this gateway reports; empty selects the voter with the fewest gateways")
	fs.BoolVar(&c.LearnerWatches, "learner-watches", c.LearnerWatches, "serve watches while bound to a learner, which may lag behind the cluster")
	fs.StringVar(&c.NATS, "nats", c.NATS, "comma-separated URLs of the NATS servers that carry the change feed; empty reads the change feed directly from a store")
	budget.SizeVar(fs, &c.RequestBytesMax, "max-request-bytes", "maximum size of an encoded client request, in bytes")
	fs.IntVar(&c.TxnOpsMax, "max-txn-ops", c.TxnOpsMax, "maximum number of comparisons, and of operations in each branch, in a transaction")
	fs.Uint32Var(&c.ConcurrentStreamsMax, "max-concurrent-streams", c.ConcurrentStreamsMax, "maximum number of concurrent gRPC streams on one client connection")
	fs.BoolVar(&c.ExtensiveMetrics, "extensive-metrics", c.ExtensiveMetrics, "export histograms of gRPC request durations (grpc_server_handling_seconds)")
	fs.DurationVar(&c.WarningApplyDuration, "warning-apply-duration", c.WarningApplyDuration, "log a key-value or lease request on which the cluster has worked for longer than this; 0 disables the threshold")
	fs.DurationVar(&c.WarningUnaryDuration, "warning-unary-request-duration", c.WarningUnaryDuration, "log any request that has taken longer than this in total; 0 disables the threshold")
	fs.StringVar(&c.AuditLogFile, "audit-log-file", c.AuditLogFile, "file to which writes and changes of users, roles and members are appended as JSON; - is standard output; empty disables the audit log")
	fs.StringVar(&c.AuthToken, "auth-token", c.AuthToken, "type of auth tokens: simple, or jwt,sign-method=...,priv-key=...,pub-key=...,ttl=...")
	fs.DurationVar(&c.AuthTokenTTL, "auth-token-ttl", c.AuthTokenTTL, "time after its last use at which a simple token expires")
	fs.IntVar(&c.BcryptCost, "bcrypt-cost", c.BcryptCost, "bcrypt cost factor for hashing new passwords, from 4 to 31")
	fs.StringVar(&c.RootPasswordFile, "root-password-file", c.RootPasswordFile, "file with the password of the user root; if auth has never been enabled, create that user and enable auth before serving clients; $QUARTET_GATEWAYD_ROOT_PASSWORD can hold the password instead")
	fs.StringVar(&c.InitialKeys, "initial-keys", c.InitialKeys, "YAML or JSON file with keys that are written before clients are served, if the cluster has never had a key; the file must be valid at every start")
	fs.DurationVar(&c.PingIntervalMin, "grpc-keepalive-min-time", c.PingIntervalMin, "minimum interval between a client's keepalive pings; a client that pings more often is disconnected, except on a TLS port that also serves HTTP; 0 selects gRPC's default of 5m")
	fs.DurationVar(&c.KeepaliveInterval, "grpc-keepalive-interval", c.KeepaliveInterval, "idle time after which the gateway pings a client connection, except on a TLS port that also serves HTTP")
	fs.DurationVar(&c.KeepaliveTimeout, "grpc-keepalive-timeout", c.KeepaliveTimeout, "time to wait for the response to a ping before closing the connection")
	fs.BoolVar(&c.WithoutJSON, "without-json", c.WithoutJSON, "disable the JSON API under /v3")
	fs.BoolVar(&c.Profiles, "enable-pprof", c.Profiles, "serve Go runtime profiles under /debug/pprof, without authentication")
	fs.DurationVar(&c.ConnectionAgeMax, "max-connection-age", c.ConnectionAgeMax, "connection age at which etcd's Go client is asked to reconnect, which spreads it over new gateways; other clients keep their connections; 0 disables the limit")
	fs.BoolVar(&c.WatchProgressOnHandover, "watch-progress-on-handover", c.WatchProgressOnHandover, "send a progress notification to every quiet watcher of clientv3 before its stream moves or the gateway stops; programs must then accept watch responses without events")
	fs.DurationVar(&c.ElectionTimeout, "election-timeout", c.ElectionTimeout, "the cluster's election timeout, in milliseconds or with a unit; determines the minimum lease TTL and how long the gateway tolerates a missing leader or quorum")
	fs.DurationVar(&c.RegistrationTTL, "registration-ttl", c.RegistrationTTL, "TTL of the lease under which this gateway is registered as running, in whole seconds; 0 means 15s")
	fs.DurationVar(&c.RequestTimeout, "request-timeout", c.RequestTimeout, "maximum duration of a request, except while a store reads its keys; 0 means 5s plus two election timeouts")
	fs.DurationVar(&c.WatchProgressInterval, "watch-progress-notify-interval", c.WatchProgressInterval, "interval between progress notifications to watchers that request them")
	memoryPolicy.AddFlag(fs, &c.MemoryBudget)
	budget.SizeVar(fs, &c.WatchRingBytesMax, "watch-ring-bytes", "memory for the recent events from which watchers catch up without a store; -1 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.UnsentBytesMax, "unsent-bytes", "maximum size of all large responses that clients have not read; beyond it, large reads wait and connections that do not read are closed; -1 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.CacheBytes, "cache-bytes", "memory for the cache of keys, which serves reads without a store; 0 disables the cache; -1 selects a share of --memory-budget")
	fs.StringSliceVar(&c.CachePrefixes, "cache-prefixes", c.CachePrefixes, "key prefixes to cache; empty caches all keys")
	fs.DurationVar(&c.StalenessMax, "max-staleness", c.StalenessMax, "age up to which a gateway that reaches no member serves serializable reads from its cache, and keeps all watches open; 0 makes such reads fail")
	settings.Address.Mark(fs, "client-listen", "client-http-listen", "listen-metrics-urls", "console-listen", "advertise-client-urls")
	settings.DaemonAddress.Mark(fs, "consensus")
	settings.BusAddress.Mark(fs, "nats")
	settings.Opaque.Mark(fs, "auth-token")
	settings.WebOrigins.Mark(fs, "cors")
	settings.Milliseconds.Mark(fs, "election-timeout")
	settings.ContentVariable.Mark(fs, "root-password-file")
	settings.Variable.Set(fs, "initial-keys", "QUARTET_INITIAL_KEYS") // the name in Compose
	inherit.Inherited.Mark(fs, "auth-token", "auth-token-ttl", "bcrypt-cost", "cors", "election-timeout", "learner-watches", "without-json",
		"grpc-keepalive-interval", "grpc-keepalive-min-time", "grpc-keepalive-timeout", "max-concurrent-streams", "max-request-bytes", "max-txn-ops",
		"watch-progress-notify-interval", "watch-progress-on-handover")
	// The first two need local files or names, and the last follows from the election timeout.
	inherit.Compared.Mark(fs, "client-cert-auth", "host-whitelist", "request-timeout")
}

// RequestBytesCeiling is the largest valid RequestBytesMax. A command must fit in a message between daemons.
const RequestBytesCeiling = 32 << 20

func (c Config) requestTimeout() time.Duration {
	if c.RequestTimeout > 0 {
		return c.RequestTimeout
	}
	return 5*time.Second + 2*c.ElectionTimeout
}

// initialPassword returns root's password from the setting that takes precedence.
func (c Config) initialPassword() authn.InitialPassword {
	switch {
	case c.RootPasswordFile != "":
		return authn.InitialPassword{Password: c.rootPassword.Text, File: c.rootPassword.Raw, Source: "--root-password-file"}
	case c.RootPassword != "" && c.Member == LocalMember:
		return authn.InitialPassword{Password: c.RootPassword, Source: "QUARTET_MEMBER_ROOT_PASSWORD"}
	case c.RootPassword != "":
		return authn.InitialPassword{Password: c.RootPassword, Source: "QUARTET_GATEWAYD_ROOT_PASSWORD"}
	}
	return authn.InitialPassword{Password: c.NewClusterPassword, Source: RootPasswordVariable, OnlyIfNew: true}
}
