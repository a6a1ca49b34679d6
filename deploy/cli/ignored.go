package cli

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// warnOfIgnoredInput names the flags and variables that have no effect on cmd. A command with a configuration file does
// that itself, after it has read the file. Hidden commands serve only Quartet's own scripts.
func warnOfIgnoredInput(cmd *cobra.Command) {
	if cmd.Flag("config-file") != nil || cmd.Hidden {
		return
	}
	for _, warning := range append(settings.IgnoredFlags(cmd.Flags()), ignoredToolVariables(cmd)...) {
		if format := cmd.Flag("log-format"); format != nil { // plain text would corrupt a structured log
			logs := daemon.LogFlags{Format: format.Value.String()}
			logs.New(cmd.Context(), cmd.ErrOrStderr(), nil).Warn(warning)
		} else {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
		}
	}
}

// ignoredToolVariables returns a warning for each variable that looks like the name of a flag that is not set, such as
// QUARTET_BACKUP_ENCRYPT_TO or QUARTET_ENDPOINT. Other variables of the shell may be meant for a server or for Compose.
func ignoredToolVariables(cmd *cobra.Command) (warnings []string) {
	words := strings.Fields(cmd.CommandPath())
	for _, name := range slices.Sorted(maps.Keys(settings.Variables(os.Environ(), "QUARTET_"))) {
		if cmd.Flag("cacert") != nil && slices.Contains(slices.Collect(maps.Values(clientVariables)), name) {
			continue
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			matches := false
			for i := range words {
				variable := settings.VariableName(strings.Join(words[:i+1], "_")+"_", f.Name)
				matches = matches || strings.TrimSuffix(name, "S") == strings.TrimSuffix(variable, "S")
			}
			if matches && !f.Changed {
				warnings = append(warnings, fmt.Sprintf("environment variable %s is ignored, because this command does not read it; use --%s", name, f.Name))
			}
		})
	}
	return warnings
}
