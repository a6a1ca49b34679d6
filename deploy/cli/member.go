package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/allinone"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/services/budget"
	"github.com/quartet-kv/quartet/stored"
)

// ownFlagSuffix marks the help of the flags that etcd does not have.
const ownFlagSuffix = " (Quartet's own flag)"

// memberCommand is one member in etcd's place.
func memberCommand() *cobra.Command {
	var flags *etcdflags.Flags
	var printConfig bool
	var restoreFrom, identityFile string
	own := allinone.DefaultOptions()
	cmd := &cobra.Command{
		Use:   "member",
		Short: "Run one member in place of etcd, or change the membership",
		Long: `Runs one member (its four daemons in one process) in place of etcd. It accepts the flags,
ETCD_* environment variables and configuration file of etcd 3.4 to 3.7. Flags may have one
dash or two. Flags of etcd that are not listed below have no effect; the log and
--print-config name them. The variables for Quartet's own flags are QUARTET_MEMBER_*.

The program runs this command if it is invoked under the name etcd.

The exit status is 0 after SIGTERM or after the member was removed from the cluster,
2 for a command line that cannot be parsed, and 1 for any other failure.`,
		Args:          rejectMemberArguments,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if print, err := cmd.Flags().GetBool("version"); err == nil && print {
				fmt.Fprint(cmd.OutOrStdout(), versionText())
				return nil
			}
			c, err := flags.Config(os.Environ())
			restore, restoreErr := newAutoRestore(restoreFrom, identityFile, c, own)
			if restore != nil {
				own.Backup = restore.Source
			}
			if err = errors.Join(err, restoreErr, own.Memory.Validate()); err == nil && printConfig { // a start checks once its log is open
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
	fs := ownMemberFlags(&own)
	fs.StringVar(&restoreFrom, "restore-from", "", "with --self-heal, location of a backup that is restored if all members are empty: a directory or an s3:// URL")
	fs.StringVar(&identityFile, "restore-identity-file", "", identityFileUsage+" of --restore-from")
	fs.BoolVar(&printConfig, "print-config", false, "print the configuration and the flags that have no effect, run the startup checks, and exit")
	fs.VisitAll(func(f *pflag.Flag) { f.Usage += ownFlagSuffix })
	cmd.Flags().AddFlagSet(fs)
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &etcdflags.UsageError{Err: err} })

	// The subcommands inherit the template, but not the annotation.
	cmd.InitDefaultHelpFlag()
	cmd.Annotations = map[string]string{"flags": flags.Usages()}
	cmd.SetUsageTemplate(strings.Replace(cmd.UsageTemplate(), ".LocalFlags.FlagUsages", `or (index .Annotations "flags") .LocalFlags.FlagUsages`, 1))
	return cmd
}

const consoleWritesUsage = "let the console create, change and delete keys"

const exportRateUsage = "maximum total rate of the state transfers that a member sends, in compressed bytes per second; 0 selects the default"

// ownMemberFlags returns the flags that etcd does not have.
func ownMemberFlags(own *allinone.Options) *pflag.FlagSet {
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	stored.AddEngineFlags(fs, &own.Engine, &own.EngineOptions)
	budget.SizeVar(fs, &own.LogLagBytes, "log-lag-bytes", "size up to which the Raft log is kept for slow followers, in bytes")
	budget.SizeVar(fs, &own.DiskReserveBytes, "disk-reserve-bytes", "raise the NOSPACE alarm when free disk space falls below this many bytes; 0 disables the check")
	budget.SizeVar(fs, &own.ExportBytesPerSecond, "export-bytes-per-second", exportRateUsage)
	fs.BoolVar(&own.PromoteLearners, "promote-learners", own.PromoteLearners, "promote learners automatically when they have caught up; set it on all members")
	fs.BoolVar(&own.LearnerWatches, "learner-watches", own.LearnerWatches, "serve watches while this member is a learner; events may be delayed")
	fs.StringSliceVar(&own.ConsoleListen, "console-listen", nil, "addresses for the web console, which shows the cluster, its keys and events; empty disables the console")
	fs.BoolVar(&own.ConsoleWrites, "console-writes", false, consoleWritesUsage)
	fs.BoolVar(&own.PreferGateways, "prefer-gateways", false, "omit this member's client URLs from member lists while it runs and the cluster has a separate gateway")
	fs.BoolVar(&own.AdaptClientURLs, "adapt-client-urls", false, "adapt member lists to the address that the client has dialed: list either the loopback URLs or the others, or the dialed address if no URL has its host")
	fs.DurationVar(&own.ConnectionAgeMax, "max-connection-age", 0, "age at which a client is asked to reconnect, to spread clients over members; 0 means no limit")
	fs.BoolVar(&own.WatchProgressOnHandover, "watch-progress-on-handover", false, "send a progress notification to every quiet watcher of clientv3 before its stream moves or the member stops; programs must then accept watch responses without events")
	fs.DurationVar(&own.CheckpointInterval, "checkpoint-interval", own.CheckpointInterval, "interval between checkpoints of remaining lease TTLs; bounds how much a failover can extend a lease")
	fs.DurationVar(&own.ScrubInterval, "scrub-interval", own.ScrubInterval, "pause between background verifications of the store's segments and index; the first runs at startup; 0 disables them")
	fs.BoolVar(&own.SelfHeal, "self-heal", false, "join the cluster of --initial-cluster automatically if the Raft log is missing or unusable; set it on all members")
	fs.StringVar(&own.RejoinToken, "rejoin-token", "", "with --self-heal, a removed member joins again if this text differs from the one that it had as a member; empty means never")
	fs.StringVar(&own.RootPasswordFile, "root-password-file", "", "file with the password of the user root; if auth has never been enabled, create that user and enable auth before serving clients; $QUARTET_MEMBER_ROOT_PASSWORD can hold the password instead")
	fs.StringVar(&own.AuditLogFile, "audit-log-file", "", "file to which writes and changes of users, roles and members are appended as JSON; - is standard output; empty disables the audit log")
	fs.IntVar(&own.RepairsPerDay, "repairs-per-day", own.RepairsPerDay, "how often within 24 hours this member may replace its corrupt store, and how often its Raft log; 0 means never")
	fs.Uint32Var(&own.LeaderPriority, "leader-priority", 0, "the leadership moves to the healthy, caught-up voter with the highest priority; 0 is the lowest")
	own.Memory.AddFlags(fs)
	return fs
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
	case "true", "false":
		return fmt.Errorf("%q is not a valid flag; write a Boolean flag as --flag=%s", args[0], args[0])
	}
	return fmt.Errorf("%q is not a valid flag or a command of %q", args[0], cmd.CommandPath())
}

// printMemberConfig prints the configuration as a file, with the flags without effect as comments.
// Warnings go to standard error.
func printMemberConfig(cmd *cobra.Command, flags *etcdflags.Flags, c etcdflags.Config, own allinone.Options) error {
	for _, warning := range c.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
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
