package etcdflags

import (
	"slices"
	"strings"
)

// kind says what Quartet does with one of etcd's flags.
type kind int

const (
	// used: `quartet member` does what etcd does.
	used kind = iota
	// ignored: the flag configures something that Quartet does not have, or always does (see builtIn).
	// It is accepted, and named in the log.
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

	// Flags with --experimental- in front that became feature gates.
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

// builtIn lists the ignored flags, and their feature gates, that switch something which Quartet always does.
var builtIn = []struct{ flags, gates, reason string }{
	{"pre-vote", "", "pre-vote is always on"},
	{"initial-election-tick-advance", "", "members always campaign early when the whole cluster starts"},
	{"enable-lease-checkpoint enable-lease-checkpoint-persist", "LeaseCheckpoint LeaseCheckpointPersist", "lease checkpoints are always on"},
	{"compact-hash-check-enabled compact-hash-check-time", "CompactHashCheck", "stores always compare their hashes periodically"},
	{"initial-corrupt-check", "InitialCorruptCheck", "stores always compare their hashes while they serve, instead of at the start"},
	{"socket-reuse-address", "", "listeners always set SO_REUSEADDR"},
}

// explainBuiltIn returns the clause that keeps a flag of builtIn from looking unsupported, or "" for another flag.
func explainBuiltIn(name, value string) string {
	var reasons []string
	for _, b := range builtIn {
		namesGate := func(gate string) bool { return name == "feature-gates" && strings.Contains(value, gate) }
		if slices.Contains(strings.Fields(b.flags), name) || slices.ContainsFunc(strings.Fields(b.gates), namesGate) {
			reasons = append(reasons, b.reason)
		}
	}
	if reasons == nil {
		return ""
	}
	return ", because " + strings.Join(reasons, ", and ")
}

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
