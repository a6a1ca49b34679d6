package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// etcdctlCommands are the commands of etcdctl that this program does not have.
var etcdctlCommands = strings.Fields("put get del txn watch lease lock elect compaction defrag alarm endpoint auth user role move-leader")

// missingFlag matches cobra's error for a required flag.
var missingFlag = regexp.MustCompile(`^required flag\(s\) "([\w-]+)"`)

// withHint rewrites an error of the command line args, so that it names the mistake and the next step.
func withHint(cmd *cobra.Command, args []string, err error) error {
	if len(args) > 0 && slices.Contains(etcdctlCommands, args[0]) {
		return fmt.Errorf(`unknown command %q; Quartet's client is etcdctl: run "etcdctl %s"`, args[0], args[0])
	}
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if ok {
		return withFlagHint(cmd, unknown, err)
	}
	m := missingFlag.FindStringSubmatch(err.Error())
	if m != nil {
		return fmt.Errorf("--%s is required: specify the %s", m[1], strings.TrimSuffix(cmd.Flag(m[1]).Usage, " (required)"))
	}
	// After an error in a flag, the arguments are incomplete. So only the same error proves that they are the cause.
	invalid := cmd.ValidateArgs(cmd.Flags().Args())
	if invalid != nil && invalid.Error() == err.Error() {
		return withArgumentHint(cmd, cmd.Flags().Args(), err)
	}
	if cmd.Flag("user") != nil && cmd.Parent().Name() != "backup" { // in a backup, a timeout may be the bucket's
		err = withRemedy(err)
	}
	return withIgnoredVariables(cmd, err)
}

// withIgnoredVariables adds a line for each variable of etcdctl that the user may have expected cmd to read.
// It omits the values, which can hold passwords.
func withIgnoredVariables(cmd *cobra.Command, err error) error {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		for _, variable := range f.Annotations[ignoredVariable] {
			err = fmt.Errorf("%w\n%s is set, but only etcdctl reads it; for this command, set %s or --%s", err, variable, clientVariables[f.Name], f.Name)
		}
	})
	return err
}

// withArgumentHint explains why cmd has rejected the given arguments.
func withArgumentHint(cmd *cobra.Command, given []string, err error) error {
	if i := slices.IndexFunc(given, isEndpoints); i >= 0 && cmd.Flag("endpoints") != nil {
		return fmt.Errorf("unexpected argument %q; did you mean --endpoints=%s?", given[i], given[i])
	}
	if len(given) == 0 {
		return fmt.Errorf("an argument is missing; usage: %s", cmd.UseLine())
	}
	if !cmd.HasSubCommands() && cmd.Name() != "help" {
		return fmt.Errorf("too many arguments; usage: %s", cmd.UseLine())
	}
	cmd.SuggestionsMinimumDistance = 2
	similar := cmd.SuggestionsFor(given[0])
	if len(similar) > 0 {
		return fmt.Errorf("%w; did you mean %s?", err, strings.Join(similar, " or "))
	}
	return err
}

// withFlagHint suggests the flags of cmd that are similar to an unknown flag, which may have only one dash.
func withFlagHint(cmd *cobra.Command, unknown *pflag.NotExistError, err error) error {
	withoutValue, _, _ := strings.Cut(err.Error(), "=") // the value may be a password
	err = errors.New(withoutValue)
	if !cmd.HasParent() {
		return fmt.Errorf(`%w; a command must come first, such as "quartet up", or "quartet member" with etcd's flags`, err)
	}
	// cobra suggests only commands, so each flag becomes one.
	flags := &cobra.Command{SuggestionsMinimumDistance: 2}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		flags.AddCommand(&cobra.Command{Use: f.Name, Hidden: f.Hidden, Run: func(*cobra.Command, []string) {}})
	})
	name, _, _ := strings.Cut(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName()), "=")
	similar := flags.SuggestionsFor(name)
	if len(similar) > 0 && len(name) > 1 {
		return fmt.Errorf("%w; did you mean --%s?", err, strings.Join(similar, " or --"))
	}
	return fmt.Errorf(`%w; "%s --help" lists the flags`, err, cmd.CommandPath())
}
