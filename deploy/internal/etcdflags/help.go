package etcdflags

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// option is a flag of etcd that has an effect: its name, its default (see flag) and its help text.
type option struct{ name, value, usage string }

// topics declares the options, grouped as --help shows them.
var topics = []struct {
	title   string
	own     string // further flags on this topic, separated by spaces; a flag appears only under its first topic
	options []option
}{
	{"Common flags", "name data-dir config-file listen-client-urls advertise-client-urls listen-peer-urls initial-advertise-peer-urls initial-cluster", nil},
	{"Member", "print-config help", []option{
		{"name", "default", "name of this member"},
		{"data-dir", "", "data directory; empty selects <name>.etcd, which the container image places in /data if it cannot be created"},
		{"wal-dir", "", "directory for a new Raft log, and of etcd's write-ahead log when the member starts on etcd's data; an existing log stays where it is"},
		{"config-file", "", "configuration file in etcd's format (YAML or JSON); etcd's other flags and variables are then ignored, except for --cors=*"},
		{"version", "false", "print the version and exit"},
	}},
	{"Addresses", "console-listen console-writes", []option{
		{"listen-client-urls", "http://localhost:2379", "comma-separated URLs to listen on for clients"},
		{"listen-client-http-urls", "", "URLs to listen on for the JSON API and other HTTP requests; if set, --listen-client-urls serves only gRPC"},
		{"advertise-client-urls", "http://localhost:2379", "client URLs of this member in the member list"},
		{"listen-peer-urls", "http://localhost:2380", "comma-separated URLs to listen on for other members"},
		{"initial-advertise-peer-urls", "http://localhost:2380", "URLs at which other members reach this member"},
		{"listen-metrics-urls", "", "additional URLs that serve only metrics and health checks"},
	}},
	{"First start (ignored once the member has data, except by --self-heal)", "initial-keys", []option{
		{"initial-cluster", "", "comma-separated name=URL pairs of all members at the first start; empty creates a cluster of one member"},
		{"initial-cluster-state", "new", "new to bootstrap a cluster, or existing to join a cluster that this member was added to; with --self-heal, existing forbids forming a cluster"},
		{"initial-cluster-token", "etcd-cluster", "token from which the cluster ID is derived; use a different token for each cluster; with --self-heal, a member joins only a cluster with its token"},
		{"discovery-srv", "", "DNS domain whose SRV records list the members; replaces --initial-cluster"},
		{"discovery-srv-name", "", "suffix of the service name in the SRV records"},
	}},
	{"Raft and membership", "log-lag-bytes promote-learners learner-watches leader-priority self-heal rejoin-token repairs-per-day restore-from restore-identity-file", []option{
		{"heartbeat-interval", "100", "interval between the leader's heartbeats, in milliseconds"},
		{"election-timeout", "1000", "time without a heartbeat after which a follower starts an election, in milliseconds; 5 heartbeats to 50000"},
		{"snapshot-catchup-entries", "5000", "minimum number of log entries that are kept for slow followers"},
		{"max-learners", "1", "maximum number of learners that await manual promotion"},
		{"strict-reconfig-check", "true", "reject membership changes that could lose the quorum"},
		{"force-new-cluster", "false", "remove all other members and start a cluster of one from this member's data; acknowledged writes may be lost"},
	}},
	{"Storage", "engine engine-option disk-reserve-bytes export-bytes-per-second scrub-interval", []option{
		{"quota-backend-bytes", "0", "size of keys and their history at which the NOSPACE alarm is raised, in bytes; 0 or less disables the quota"},
		{"auto-compaction-mode", "periodic", "periodic keeps history by age, revision by number of revisions"},
		{"auto-compaction-retention", "0", "history to keep: hours or a duration such as 30m (periodic), or a number of revisions; 0 disables automatic compaction"},
		{"corrupt-check-time", "24h", "interval between comparisons of a hash of all keys with other members; 0 disables them"},
	}},
	{"Memory", "memory-budget engine-profile keyspace-bytes batch-bytes-max outcome-bytes-max ring-bytes-max cache-bytes " +
		"watch-ring-bytes unsent-bytes entry-cache-bytes uncommitted-bytes-max inflight-bytes-max", nil},
	{"Client requests", "max-connection-age watch-progress-on-handover prefer-gateways adapt-client-urls checkpoint-interval", []option{
		{"max-request-bytes", "1572864", "maximum size of a request, in bytes; at most 32 MiB; 0 selects the default"},
		{"max-txn-ops", "128", "maximum number of operations in a transaction"},
		{"max-concurrent-streams", "4294967295", "maximum number of concurrent RPCs on one connection; 0 means no limit"},
		{"watch-progress-notify-interval", "10m", "interval between progress notifications of a watch; at least 100ms; 0 selects the default"},
		{"grpc-keepalive-min-time", "5s", "minimum interval between a client's pings; a client that pings more often is disconnected, except on a TLS port that also serves HTTP; 0 selects 5m"},
		{"grpc-keepalive-interval", "2h", "idle time after which the server pings a client, except on a TLS port that also serves HTTP; 0 selects the default interval and timeout"},
		{"grpc-keepalive-timeout", "20s", "time to wait for the response to a ping before closing the connection; 0 selects the default interval and timeout"},
		{"enable-grpc-gateway", "true", "serve the v3 API as JSON over HTTP"},
		{"cors", "", "comma-separated origins of the web pages that may send requests, such as https://app.example; * allows all, and empty allows none"},
		{"host-whitelist", "*", "comma-separated host names accepted in HTTP requests without TLS; * accepts any name, except that browsers and the console need a listed or advertised name, localhost or an IP address"},
	}},
	{"Authentication", "root-password-file allow-unauthenticated-peers", []option{
		{"auth-token", "simple", "token type: simple, or jwt,sign-method=...,priv-key=...,pub-key=...,ttl=..."},
		{"auth-token-ttl", "300", "time to live of a simple token, in seconds; 0 selects the default"},
		{"bcrypt-cost", "10", "bcrypt cost for new passwords, 4 to 31; other values select the default"},
	}},
	{"TLS for clients and peers", "tls-min-version tls-max-version cipher-suites self-signed-cert-validity", nil},
	{"TLS for clients", "", clientTLSOptions()},
	{"TLS for peers", "", []option{
		{"peer-cert-file", "", "certificate for connections between members"},
		{"peer-key-file", "", "private key of --peer-cert-file"},
		{"peer-auto-tls", "false", "generate a self-signed certificate if --peer-cert-file is not set"},
		{"peer-client-cert-file", "", "certificate for outgoing connections to members; empty selects --peer-cert-file"},
		{"peer-client-key-file", "", "private key of --peer-client-cert-file"},
		{"peer-trusted-ca-file", "", "CA certificates that peer certificates are verified against"},
		{"peer-client-cert-auth", "false", "require a certificate from connecting members"},
		{"peer-crl-file", "", "revocation list for peer certificates, in PEM or DER format"},
		{"peer-cert-allowed-cn", "", "comma-separated common names; a peer certificate must have one of them; empty allows every certificate except a user's from quartet certs"},
		{"peer-cert-allowed-hostname", "", "comma-separated host names; a peer certificate must be valid for one of them"},
		{"peer-skip-client-san-verification", "false", "do not check a connecting member's address against its certificate"},
	}},
	{"Logging", "", []option{
		{"log-level", "info", "lowest level that is logged: debug, info, warn, error, panic or fatal"},
		{"log-format", "", "json, console or text; if empty, text on standard error, and json on other outputs or under the program name etcd"},
		{"log-outputs", "default", "comma-separated log destinations: stderr, stdout and file paths; or one of default (stderr) and systemd/journal"},
		{"enable-log-rotation", "false", "rotate the log file; --log-outputs must name exactly one file"},
		{"log-rotation-config-json", defaultRotation, "rotation settings: maxsize (MiB), maxage (days), maxbackups, localtime, compress; an age or count of 0 keeps all files"},
		{"logger", "", "log format if --log-format is empty: zap selects json, capnslog selects text"},
		{"debug", "false", "log at debug level in place of info (etcd 3.4)"},
		{"log-output", "", "older name of --log-outputs (etcd 3.4)"},
	}},
	{"Request logs", "audit-log-file", []option{
		{"warning-apply-duration", "100ms", "log a key-value or lease request on which the cluster has worked for longer than this; 0 selects the default"},
		{"warning-unary-request-duration", "300ms", "log any request that has taken longer than this in total; 0 selects the default"},
	}},
	{"Metrics, profiling and tracing", "", []option{
		{"metrics", "basic", "basic, or extensive to add histograms of RPC durations"},
		{"enable-pprof", "false", "serve Go profiles under /debug/pprof on the client URLs"},
		{"enable-distributed-tracing", "false", "send traces to an OpenTelemetry collector"},
		{"distributed-tracing-address", "localhost:4317", "host:port of the collector (OTLP over gRPC)"},
		{"distributed-tracing-service-name", "etcd", "service name in traces; use the same name on all members"},
		{"distributed-tracing-instance-id", "", "instance ID in traces; empty selects --name"},
		{"distributed-tracing-sampling-rate", "0", "requests per million to trace; 0 traces only requests that the client has sampled"},
	}},
}

// usedFlags returns a row of the table for each option.
func usedFlags() (rows []flag) {
	for _, topic := range topics {
		for _, o := range topic.options {
			rows = append(rows, flag{o.name, used, o.value == "true" || o.value == "false", o.value})
		}
	}
	return rows
}

// usage returns the help text of a flag.
func usage(f flag) string {
	for _, topic := range topics {
		for _, o := range topic.options {
			if o.name == f.name {
				return o.usage
			}
		}
	}
	return "has no effect in Quartet"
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
		for _, o := range topic.options {
			own = append(own, o.name)
		}
		group(topic.title, func(name string) bool { return slices.Contains(own, name) })
	}
	group("Other flags", func(string) bool { return true })
	return text.String()
}
