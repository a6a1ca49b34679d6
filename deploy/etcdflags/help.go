package etcdflags

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// topics holds the help texts of etcd's flags, grouped as --help shows them.
var topics = []struct {
	title  string
	own    string // Quartet's own flags on this topic, separated by spaces; the command defines them
	usages map[string]string
}{
	{"Member", "print-config help", map[string]string{
		"name":        "name of this member",
		"data-dir":    "data directory; empty selects <name>.etcd",
		"wal-dir":     "directory for a new Raft log, and of etcd's write-ahead log when the member starts on etcd's data; an existing log stays where it is",
		"config-file": "configuration file in etcd's format (YAML or JSON); etcd's other flags and variables are then ignored",
		"version":     "print the version and exit",
	}},
	{"Addresses", "console-listen console-writes", map[string]string{
		"listen-client-urls":          "comma-separated URLs to listen on for clients",
		"listen-client-http-urls":     "URLs to listen on for the JSON API and other HTTP requests; if set, --listen-client-urls serves only gRPC",
		"advertise-client-urls":       "client URLs of this member in the member list",
		"listen-peer-urls":            "comma-separated URLs to listen on for other members",
		"initial-advertise-peer-urls": "URLs at which other members reach this member",
		"listen-metrics-urls":         "additional URLs that serve only metrics and health checks",
	}},
	{"First start (ignored once the member has data, except by --self-heal)", "", map[string]string{
		"initial-cluster":       "comma-separated name=URL pairs of all members; empty creates a cluster of one member",
		"initial-cluster-state": "new to bootstrap a cluster, or existing to join a cluster that this member was added to; with --self-heal, existing forbids forming a cluster",
		"initial-cluster-token": "token from which the cluster ID is derived; use a different token for each cluster; with --self-heal, a member joins only a cluster with its token",
		"discovery-srv":         "DNS domain whose SRV records list the members; replaces --initial-cluster",
		"discovery-srv-name":    "suffix of the service name in the SRV records",
	}},
	{"Raft and membership", "log-lag-bytes promote-learners learner-watches leader-priority self-heal rejoin-token repairs-per-day restore-from restore-identity-file", map[string]string{
		"heartbeat-interval":       "interval between the leader's heartbeats, in milliseconds",
		"election-timeout":         "time without a heartbeat after which a follower starts an election, in milliseconds; 5 heartbeats to 50000",
		"snapshot-catchup-entries": "minimum number of log entries that are kept for slow followers",
		"max-learners":             "maximum number of learners that await manual promotion",
		"strict-reconfig-check":    "reject membership changes that could lose the quorum",
		"force-new-cluster":        "remove all other members and start a cluster of one from this member's data; acknowledged writes may be lost",
	}},
	{"Storage", "engine engine-option disk-reserve-bytes export-bytes-per-second scrub-interval", map[string]string{
		"quota-backend-bytes":       "size of keys and their history at which the NOSPACE alarm is raised, in bytes; 0 or less disables the quota",
		"auto-compaction-mode":      "periodic keeps history by age, revision by number of revisions",
		"auto-compaction-retention": "history to keep: hours or a duration such as 30m (periodic), or a number of revisions; 0 disables automatic compaction",
		"corrupt-check-time":        "interval between comparisons of a hash of all keys with other members; 0 disables them",
	}},
	{"Memory", "memory-budget engine-profile keyspace-bytes batch-bytes-max outcome-bytes-max ring-bytes-max cache-bytes " +
		"watch-ring-bytes unsent-bytes entry-cache-bytes uncommitted-bytes-max inflight-bytes-max", nil},
	{"Client requests", "max-connection-age watch-progress-on-handover prefer-gateways adapt-client-urls checkpoint-interval", map[string]string{
		"max-request-bytes":              "maximum size of a request, in bytes; at most 32 MiB; 0 selects the default",
		"max-txn-ops":                    "maximum number of operations in a transaction",
		"max-concurrent-streams":         "maximum number of concurrent RPCs on one connection; 0 means no limit",
		"watch-progress-notify-interval": "interval between progress notifications of a watch; at least 100ms; 0 selects the default",
		"grpc-keepalive-min-time":        "minimum interval between a client's pings; a client that pings more often is disconnected, except on a TLS port that also serves HTTP; 0 selects 5m",
		"grpc-keepalive-interval":        "idle time after which the server pings a client, except on a TLS port that also serves HTTP; 0 selects the default interval and timeout",
		"grpc-keepalive-timeout":         "time to wait for the response to a ping before closing the connection; 0 selects the default interval and timeout",
		"enable-grpc-gateway":            "serve the v3 API as JSON over HTTP",
		"cors":                           "comma-separated origins that browsers may send requests from; * allows all",
		"host-whitelist":                 "comma-separated Host headers that are accepted in HTTP requests without TLS; * allows all",
	}},
	{"Authentication", "root-password-file", map[string]string{
		"auth-token":     "token type: simple, or jwt,sign-method=...,priv-key=...,pub-key=...,ttl=...",
		"auth-token-ttl": "time to live of a simple token, in seconds; 0 selects the default",
		"bcrypt-cost":    "bcrypt cost for new passwords, 4 to 31; other values select the default",
	}},
	{"TLS for clients", "", map[string]string{
		"cert-file":                    "server certificate for client connections",
		"key-file":                     "private key of --cert-file",
		"auto-tls":                     "generate a self-signed certificate if --cert-file is not set",
		"trusted-ca-file":              "CA certificates that client certificates are verified against; makes a client certificate mandatory",
		"client-cert-auth":             "require client certificates, and use their common names as user names",
		"client-crl-file":              "revocation list for client certificates, in DER format",
		"client-cert-allowed-cn":       "comma-separated common names; a client certificate must have one of them",
		"client-cert-allowed-hostname": "comma-separated host names; a client certificate must be valid for one of them",
	}},
	{"TLS for peers", "", map[string]string{
		"peer-cert-file":                    "certificate for connections between members",
		"peer-key-file":                     "private key of --peer-cert-file",
		"peer-auto-tls":                     "generate a self-signed certificate if --peer-cert-file is not set",
		"peer-client-cert-file":             "certificate for outgoing connections to members; empty selects --peer-cert-file",
		"peer-client-key-file":              "private key of --peer-client-cert-file",
		"peer-trusted-ca-file":              "CA certificates that peer certificates are verified against",
		"peer-client-cert-auth":             "require a certificate from connecting members",
		"peer-crl-file":                     "revocation list for peer certificates, in DER format",
		"peer-cert-allowed-cn":              "comma-separated common names; a peer certificate must have one of them",
		"peer-cert-allowed-hostname":        "comma-separated host names; a peer certificate must be valid for one of them",
		"peer-skip-client-san-verification": "do not check a connecting member's address against its certificate",
	}},
	{"TLS for clients and peers", "", map[string]string{
		"tls-min-version":           "lowest TLS version: TLS1.2 or TLS1.3",
		"tls-max-version":           "highest TLS version: TLS1.2 or TLS1.3; empty allows the newest",
		"cipher-suites":             "comma-separated cipher suites for TLS 1.2; empty selects Go's defaults",
		"self-signed-cert-validity": "validity of generated certificates, in years",
	}},
	{"Logging", "", logUsages},
	{"Request logs", "audit-log-file", map[string]string{
		"warning-apply-duration":         "log a key-value or lease request on which the cluster has worked for longer than this; 0 selects the default",
		"warning-unary-request-duration": "log any request that has taken longer than this in total; 0 selects the default",
	}},
	{"Metrics, profiling and tracing", "", map[string]string{
		"metrics":                           "basic, or extensive to add histograms of RPC durations",
		"enable-pprof":                      "serve Go profiles under /debug/pprof on the client URLs",
		"enable-distributed-tracing":        "send traces to an OpenTelemetry collector",
		"distributed-tracing-address":       "host:port of the collector (OTLP over gRPC)",
		"distributed-tracing-service-name":  "service name in traces; use the same name on all members",
		"distributed-tracing-instance-id":   "instance ID in traces; empty selects --name",
		"distributed-tracing-sampling-rate": "requests per million to trace; 0 traces only requests that the client has sampled",
	}},
}

// usage returns the help text of a flag.
func usage(f flag) (text string) {
	for _, topic := range topics {
		text = cmp.Or(text, topic.usages[f.name])
	}
	return cmp.Or(text, "has no effect in Quartet")
}

// Usages returns the help for all visible flags, grouped by topic. Flags without a topic come last.
func (f *Flags) Usages() string {
	var text strings.Builder
	listed := map[string]bool{}
	group := func(title string, contains func(name string) bool) {
		fs := pflag.NewFlagSet(title, pflag.ContinueOnError)
		f.fs.VisitAll(func(set *pflag.Flag) {
			if !listed[set.Name] && contains(set.Name) {
				listed[set.Name] = true
				fs.AddFlag(set)
			}
		})
		if fs.HasAvailableFlags() {
			text.WriteString("\n  " + title + ":\n" + fs.FlagUsages())
		}
	}
	for _, topic := range topics {
		own := strings.Fields(topic.own)
		group(topic.title, func(name string) bool { return topic.usages[name] != "" || slices.Contains(own, name) })
	}
	group("Other flags", func(string) bool { return true })
	return text.String()
}
