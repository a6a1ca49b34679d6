package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/stored"
)

// flagValues has the values of the flags that take one of a few words. A command offers those that its help names.
var flagValues = map[string]string{
	"auto-compaction-mode":  "periodic revision",
	"engine":                "memory",
	"engine-profile":        "default small",
	"initial-cluster-state": "new existing",
	"log-format":            "text json console",
	"log-level":             "debug info warn error panic fatal",
	"metrics":               "basic extensive",
	"sort":                  "requests bytes events",
	"tls-max-version":       "TLS1.2 TLS1.3",
	"tls-min-version":       "TLS1.2 TLS1.3",
	"write-out":             "simple table json fields",
}

// addCompletions lets the shell complete the values of the flags of cmd and of all commands below it.
func addCompletions(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		values := slices.DeleteFunc(strings.Fields(flagValues[f.Name]), func(value string) bool { return !strings.Contains(f.Usage, value) })
		if f.Name == "engine" || (cmd.Name() == "convert" && (f.Name == "from" || f.Name == "to")) {
			values = append(stored.DurableEngines(), values...)
		}
		if len(values) > 0 {
			// The call fails only for a flag that already has a completion.
			_ = cmd.RegisterFlagCompletionFunc(f.Name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
		}
	})
	for _, sub := range cmd.Commands() {
		addCompletions(sub)
	}
}
