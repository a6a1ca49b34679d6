package etcdflags

import (
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// markProperties declares the properties of the flags in table.
func markProperties(fs *pflag.FlagSet) {
	for _, f := range table {
		if f.isURLs() {
			settings.Address.Mark(fs, f.name)
		}
	}
	settings.Address.Mark(fs, "initial-cluster", "distributed-tracing-address", "discovery-endpoints", "discovery-proxy")
	settings.Opaque.Mark(fs, "initial-cluster-token", "auth-token")
	settings.WebOrigins.Mark(fs, "cors")
	settings.Confidential.Mark(fs, "discovery", "discovery-password", "discovery-token", "discovery-user")
	settings.Caseless.Mark(fs, "log-level", "log-format", "logger", "auto-compaction-mode", "initial-cluster-state", "metrics")
	settings.TLSVersion.Mark(fs, "tls-min-version", "tls-max-version")
	settings.Needs.Set(fs, "discovery-srv-name", "discovery-srv")
	settings.Needs.Set(fs, "log-rotation-config-json", "enable-log-rotation")
	for _, name := range []string{"address", "instance-id", "sampling-rate", "service-name"} {
		settings.Needs.Set(fs, "distributed-tracing-"+name, "enable-distributed-tracing")
	}
}
