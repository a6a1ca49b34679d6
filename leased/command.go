package leased

import (
	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// Command is the daemon's command line.
func Command() *cobra.Command {
	cfg := DefaultConfig()
	return daemon.Command("leased", "Run the lease daemon (keep-alives and expiry)", &cfg, func(env daemon.Env) (daemon.Service, error) {
		return New(cfg, Deps{Log: env.Log, Metrics: env.Metrics, Dialer: env.Dialer})
	})
}
