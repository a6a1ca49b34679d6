package etcdflags

import "slices"

// kind says what Quartet does with one of etcd's flags.
type kind int

const (
	// used: `quartet member` does what etcd does.
	used kind = iota
	// ignored: it tunes something that Quartet does not have, so leaving it out
	// changes nothing that a user relies on. Accepted, and said in the log.
	ignored
	// obsolete: etcd itself ignores the flag. It takes any value, or none.
	obsolete
)

// flag is one flag of etcd 3.4 to 3.7, with the default of the newest version that has it.
// The default also determines the syntax of the value; see canonical.
type flag struct {
	name    string
	kind    kind
	boolean bool
	value   string
}

// table lists every flag of etcd. Those that have an effect come from topics.
var table = append(usedFlags(), []flag{
	{"backend-batch-interval", ignored, false, "0s"},
	{"backend-batch-limit", ignored, false, "0"},
	{"backend-bbolt-freelist-type", ignored, false, ""},
	{"bootstrap-defrag-threshold-megabytes", ignored, false, "0"},
	{"compact-hash-check-time", ignored, false, "1m"},
	{"compaction-batch-limit", ignored, false, "1000"},
	{"compaction-sleep-interval", ignored, false, "10ms"},
	{"client-cert-file", ignored, false, ""},
	{"client-key-file", ignored, false, ""},
	{"downgrade-check-time", ignored, false, "5s"},
	{"feature-gates", ignored, false, ""},
	{"initial-election-tick-advance", ignored, true, "true"},
	{"log-package-levels", ignored, false, ""},
	{"max-snapshots", ignored, false, "5"},
	{"max-wals", ignored, false, "5"},
	{"memory-mlock", ignored, true, "false"},
	{"next-cluster-version-compatible", ignored, true, "false"},
	{"pre-vote", ignored, true, "true"},
	{"raft-read-timeout", ignored, false, "5s"},
	{"raft-write-timeout", ignored, false, "5s"},
	{"snapshot-count", ignored, false, "10000"},
	{"socket-reuse-address", ignored, true, "false"},
	{"socket-reuse-port", ignored, true, "false"}, // only permits listen URLs that overlap
	{"unsafe-no-fsync", ignored, true, "false"},   // what is written is synced all the same

	// Flags with --experimental- in front that became feature gates. Stores always
	// compare what they applied, and no lease is lost or longer for a new leader.
	{"compact-hash-check-enabled", ignored, true, "false"},
	{"enable-lease-checkpoint", ignored, true, "false"},
	{"enable-lease-checkpoint-persist", ignored, true, "false"},
	{"initial-corrupt-check", ignored, true, "false"},
	{"stop-grpc-service-on-defrag", ignored, true, "false"},
	{"txn-mode-write-with-shared-buffer", ignored, true, "true"},

	// etcd's discovery service. Config.unsupported refuses a first start that depends on it.
	{"discovery", ignored, false, ""},
	{"discovery-cacert", ignored, false, ""},
	{"discovery-cert", ignored, false, ""},
	{"discovery-dial-timeout", ignored, false, "2s"},
	{"discovery-endpoints", ignored, false, ""},
	{"discovery-fallback", ignored, false, "exit"},
	{"discovery-insecure-skip-tls-verify", ignored, true, "false"},
	{"discovery-insecure-transport", ignored, true, "true"},
	{"discovery-keepalive-time", ignored, false, "2s"},
	{"discovery-keepalive-timeout", ignored, false, "6s"},
	{"discovery-key", ignored, false, ""},
	{"discovery-password", ignored, false, ""},
	{"discovery-proxy", ignored, false, ""},
	{"discovery-request-timeout", ignored, false, "5s"},
	{"discovery-token", ignored, false, ""},
	{"discovery-user", ignored, false, ""},

	// The v2 API and its proxy. Config.unsupported reports the values that switch them on.
	{"enable-v2", ignored, true, "false"},
	{"enable-v2v3", ignored, false, ""},
	{"proxy", ignored, false, "off"},
	{"proxy-dial-timeout", ignored, false, "1000"},
	{"proxy-failure-wait", ignored, false, "5000"},
	{"proxy-read-timeout", ignored, false, "0"},
	{"proxy-refresh-interval", ignored, false, "30000"},
	{"proxy-write-timeout", ignored, false, "5000"},
	{"v2-deprecation", ignored, false, "write-only"},

	{"cluster-active-size", obsolete, false, ""},
	{"cluster-remove-delay", obsolete, false, ""},
	{"cluster-sync-interval", obsolete, false, ""},
	{"config", obsolete, false, ""},
	{"force", obsolete, false, ""},
	{"max-result-buffer", obsolete, false, ""},
	{"max-retry-attempts", obsolete, false, ""},
	{"peer-election-timeout", obsolete, false, ""},
	{"peer-heartbeat-interval", obsolete, false, ""},
	{"retry-interval", obsolete, false, ""},
	{"snapshot", obsolete, false, ""},
	{"test.coverprofile", obsolete, false, ""},
	{"test.outputdir", obsolete, false, ""},
	{"v", obsolete, false, ""},
	{"vv", obsolete, false, ""},
}...)

// lookup returns the row of one of etcd's flags.
func lookup(name string) (flag, bool) {
	i := slices.IndexFunc(table, func(row flag) bool { return row.name == name })
	if i < 0 {
		return flag{}, false
	}
	return table[i], true
}

// isOwn reports whether a flag is Quartet's own.
func isOwn(name string) bool {
	_, ok := lookup(name)
	return !ok
}
