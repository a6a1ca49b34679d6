package gatewayd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/bus/nats"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// Command returns the command line of a separate gateway, which inherits the members' settings and enforces their guards.
func Command() *cobra.Command {
	cfg := commandConfig{DefaultConfig()}
	cfg.Inherit = true
	cfg.RootPassword = os.Getenv("QUARTET_GATEWAYD_ROOT_PASSWORD") // no flag, which --print-config and the process list would show
	var cmd *cobra.Command
	cmd = daemon.Command("gatewayd", "Run a gateway that serves the etcd v3 API", &cfg, func(env daemon.Env) (daemon.Service, error) {
		cfg.specified = specifiedFlags(cmd.Flags())
		cfg.MemoryBudget = memoryPolicy.Apply(cfg.MemoryBudget, env.Log)
		deps := Deps{Log: env.Log, Metrics: env.Metrics, Gatherer: env.Gatherer, Dialer: env.Dialer}
		if cfg.NATS != "" {
			// Open as long as the process.
			subscriber, err := nats.Connect(nats.Config{URLs: strings.Split(cfg.NATS, ","), Name: "gatewayd", TLS: env.BusTLS, CAs: env.BusCAs, Log: env.Log})
			if err != nil {
				return nil, fmt.Errorf("--nats: %w", err)
			}
			deps.Bus = subscriber
		}
		return New(cfg.Config, deps)
	})
	for _, name := range publishedFlags.Inherited {
		cmd.Flag(name).Usage += "; if not set, the members' value applies"
	}
	// Whoever adds a gateway names a cluster, and need not know which daemon answers for it; and may
	// be used to etcd's names.
	aliases := map[string]string{"cluster": "consensus", "listen-client-urls": "client-listen", "listen-client-http-urls": "client-http-listen"}
	cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(aliases[name], name))
	})
	return cmd
}

// specifiedFlags returns the flags that have been set, by name.
func specifiedFlags(fs *pflag.FlagSet) map[string]*pflag.Flag {
	flags := map[string]*pflag.Flag{}
	fs.Visit(func(f *pflag.Flag) { flags[f.Name] = f })
	return flags
}

// commandConfig is the Config of a gateway that has its process to itself.
type commandConfig struct{ Config }

// Validate implements daemon.Config. It first determines the memory limit, on which the valid sizes depend.
func (c *commandConfig) Validate() error {
	c.MemoryLimit = budget.Limit(c.MemoryBudget)
	return errors.Join(c.Config.Validate(), nats.CheckURLs(c.NATS))
}
