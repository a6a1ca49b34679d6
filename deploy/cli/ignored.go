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

// refuseRepeatedFlags makes the commands of root fail if a flag has lost a value to a later one. Servers are exempt,
// because charts and wrappers override their flags by appending others. So are the benchmark, which changes no user's
// data, and the hidden commands of Quartet's scripts.
func refuseRepeatedFlags(root *cobra.Command) {
	next := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) (err error) {
		exempt := cmd.Flag("config-file") != nil || slices.Contains([]string{"quartet balancer", "quartet backup run", "quartet bench"}, cmd.CommandPath())
		cmd.Flags().Visit(func(f *pflag.Flag) {
			if settings.Repeated.Of(f) && !exempt && !cmd.Hidden {
				err = fmt.Errorf("--%s is given more than once with different values, but takes only one; remove the others", f.Name)
			}
		})
		if err != nil {
			return err
		}
		return next(cmd, args)
	}
}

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
