package assembly

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// OfferFlags adds the named flags to fs as the daemons declare them, unless fs already has them. The result returns
// those that have been set, in the form of Config.Flags.
func OfferFlags(fs *pflag.FlagSet, names ...string) func() map[string][]string {
	defaults := DefaultConfig("")
	declared := defaults.flagSets()
	for _, name := range names {
		for _, set := range declared {
			if set.Lookup(name) != nil && fs.Lookup(name) == nil {
				fs.AddFlag(set.Lookup(name))
			}
		}
	}
	return func() map[string][]string {
		flags := map[string][]string{}
		for _, name := range names {
			value := fs.Lookup(name).Value.String()
			if strings.HasSuffix(fs.Lookup(name).Value.Type(), "Slice") {
				value = strings.TrimSuffix(strings.TrimPrefix(value, "["), "]")
			}
			for role, set := range declared {
				if set.Lookup(name) != nil && fs.Changed(name) {
					flags[role] = append(flags[role], "--"+name+"="+value)
				}
			}
		}
		return flags
	}
}

// ApplyFlags sets the fields that Flags names.
func (c *Config) ApplyFlags() error {
	var all []error
	for role, set := range c.flagSets() {
		all = append(all, set.Parse(c.Flags[role]))
	}
	return errors.Join(all...)
}

// flagSets returns the flags of each daemon, bound to the fields of c.
func (c *Config) flagSets() map[string]*pflag.FlagSet {
	configs := map[string]daemon.Config{daemon.RoleConsensusd: &c.Consensus, daemon.RoleStored: &c.Store, daemon.RoleLeased: &c.Lease}
	if c.Gateway != nil {
		configs[daemon.RoleGatewayd] = c.Gateway
	}
	sets := map[string]*pflag.FlagSet{}
	for role, config := range configs {
		sets[role] = pflag.NewFlagSet(role, pflag.ContinueOnError)
		config.AddFlags(sets[role])
	}
	return sets
}
