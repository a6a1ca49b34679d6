package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// ownFlagSuffix marks the help of the flags that etcd does not have.
const ownFlagSuffix = " (Quartet's own flag)"

// memberCommand returns "quartet member", which runs one member in place of etcd.
func memberCommand() *cobra.Command {
	var flags *etcdflags.Flags
	var printConfig bool
	var restoreFrom, identityFile string
	var own allinone.Options
	cmd := &cobra.Command{
		Use:   "member",
		Short: "Run one member in place of etcd, or change the membership",
		Long: `Runs one member (its four daemons in one process) in place of etcd. It accepts the flags,
ETCD_* environment variables and configuration file of etcd 3.4 to 3.7. Flags may have one
dash or two. Flags of etcd that are not listed below configure something that Quartet always
does, such as pre-vote, or does not have; the log and --print-config name them. The variables
for Quartet's own flags are QUARTET_MEMBER_*.

The program runs this command if it is invoked under the name etcd.

The exit status is 0 after SIGTERM or after the member was removed from the cluster,
2 for a command line that cannot be parsed, and 1 for any other failure.`,
		Args: rejectMemberArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if print, err := cmd.Flags().GetBool("version"); err == nil && print {
				fmt.Fprint(cmd.OutOrStdout(), versionText())
				return nil
			}
			c, err := flags.Config(os.Environ())
			restore, restoreErr := newAutoRestore(restoreFrom, identityFile, c)
			if restore != nil {
				own.Backup = restore.Source
			}
			err = errors.Join(err, c.Origins.Explain(errors.Join(restoreErr, own.Memory.Validate(), own.Memory.CheckCache(1))))
			if err == nil && printConfig { // a start checks once its log is open
				err = allinone.CheckMember(c, own)
			}
			if printConfig {
				return errors.Join(err, printMemberConfig(cmd, flags, c, own))
			}
			if err != nil {
				return err
			}
			return runMember(cmd, c, own, restore, flags.LevelFrom())
		},
	}
	cmd.AddCommand(memberTools()...)
	flags = etcdflags.Register(cmd.Flags())
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	allinone.AddMemberFlags(fs, &flags.Daemons)
	own.Memory.AddFlags(fs)
	fs.StringVar(&restoreFrom, "restore-from", "", "with --self-heal, location of a backup that is restored if all members are empty: a directory or an s3:// URL")
	fs.StringVar(&identityFile, "restore-identity-file", "", identityFileUsage+" of --restore-from")
	settings.Needs.Set(fs, "restore-identity-file", "restore-from")
	fs.BoolVar(&printConfig, "print-config", false, "print the configuration and the flags that have no effect, run the startup checks, and exit")
	fs.VisitAll(func(f *pflag.Flag) { f.Usage += ownFlagSuffix })
	cmd.Flags().AddFlagSet(fs)
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &etcdflags.UsageError{Err: err} })

	// printHelp shows the annotation in place of the plain list of flags.
	cmd.InitDefaultHelpFlag()
	cmd.Annotations = map[string]string{"flags": flags.Usages()}
	return cmd
}

// rejectMemberArguments explains the likely cause of a positional argument.
func rejectMemberArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	switch args[0] {
	case "gateway":
		return errors.New("run `etcd gateway start`, or `quartet balancer`, which is the same command")
	case "grpc-proxy":
		return fmt.Errorf("etcd's %s command is not supported; `quartet gatewayd` runs a gateway that stores no data", args[0])
	case "true", "false", "yes", "no", "on", "off":
		return fmt.Errorf("%q is not a valid flag; write a Boolean flag as --flag=%s", args[0], args[0])
	}
	return fmt.Errorf("%q is not a valid flag or a command of %q", args[0], cmd.CommandPath())
}

// printMemberConfig prints the configuration as a file, with the flags without effect as comments.
// Warnings go to standard error.
func printMemberConfig(cmd *cobra.Command, flags *etcdflags.Flags, c etcdflags.Config, own allinone.Options) error {
	for _, warning := range c.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", keytext.HidePasswords(warning))
	}
	if err := flags.Print(cmd.OutOrStdout()); err != nil {
		return err
	}
	for _, flag := range c.WithoutEffect {
		fmt.Fprintln(cmd.OutOrStdout(), "# has no effect:", strings.Join(strings.Fields(flag), " "))
	}
	if line := allinone.DescribeImport(c, own); line != "" {
		fmt.Fprintln(cmd.OutOrStdout(), "#", line)
	}
	return nil
}
