package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// etcdctlCommands are the commands of etcdctl that this program does not have.
var etcdctlCommands = strings.Fields("put get del txn watch lease lock elect compaction defrag alarm endpoint auth user role move-leader")

// withHint adds the next step to an error of the command line args.
func withHint(cmd *cobra.Command, args []string, err error) error {
	if len(args) > 0 && slices.Contains(etcdctlCommands, args[0]) {
		return fmt.Errorf(`unknown command %q; Quartet's client is etcdctl: run "etcdctl %s"`, args[0], args[0])
	}
	if given := cmd.Flags().Args(); cmd.Flags().Lookup("endpoints") != nil && cmd.ValidateArgs(given) != nil {
		if i := slices.IndexFunc(given, isEndpoints); i >= 0 {
			return fmt.Errorf("%w; did you mean --endpoints=%s?", err, given[i])
		}
	}
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	// cobra suggests only commands, so each flag becomes one.
	flags := &cobra.Command{SuggestionsMinimumDistance: 2}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		flags.AddCommand(&cobra.Command{Use: f.Name, Hidden: f.Hidden, Run: func(*cobra.Command, []string) {}})
	})
	if similar := flags.SuggestionsFor(unknown.GetSpecifiedName()); len(similar) > 0 && unknown.GetSpecifiedShortnames() == "" {
		return fmt.Errorf("%w; did you mean --%s?", err, strings.Join(similar, " or --"))
	}
	return fmt.Errorf(`%w; "%s --help" lists the flags`, err, cmd.CommandPath())
}
