package assembly

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// OfferFlags adds the named flags to fs as the daemons declare them, bound to the fields of c. Exactly one daemon must
// declare each name.
func (c *Config) OfferFlags(fs *pflag.FlagSet, names ...string) {
	for _, declared := range c.flagSets() {
		for _, name := range names {
			if f := declared.Lookup(name); f != nil {
				fs.AddFlag(f)
			}
		}
	}
}

// Arguments returns the named flags of fs as arguments for separate daemons, by the name of the daemon that declares
// them. It omits the flags that have not been set, so that the daemons' own variables apply.
func Arguments(fs *pflag.FlagSet, names ...string) map[string][]string {
	args := map[string][]string{}
	for role, declared := range new(Config).flagSets() {
		for _, name := range names {
			if declared.Lookup(name) == nil || !fs.Changed(name) {
				continue
			}
			value := fs.Lookup(name).Value
			text := value.String()
			if strings.HasSuffix(value.Type(), "Slice") {
				text = text[1 : len(text)-1] // pflag prints a list in brackets
			}
			args[role] = append(args[role], "--"+name+"="+text)
		}
	}
	return args
}

// flagSets returns the flags of each daemon, bound to the fields of c.
func (c *Config) flagSets() map[string]*pflag.FlagSet {
	configs := map[string]daemon.Config{
		daemon.RoleConsensusd: &c.Consensus, daemon.RoleStored: &c.Store, daemon.RoleLeased: &c.Lease, daemon.RoleGatewayd: &c.Gateway,
	}
	sets := map[string]*pflag.FlagSet{}
	for role, config := range configs {
		sets[role] = pflag.NewFlagSet(role, pflag.ContinueOnError)
		config.AddFlags(sets[role])
	}
	return sets
}
