package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/allinone"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
)

// memberCommand is one member in etcd's place.
func memberCommand() *cobra.Command {
	var flags *etcdflags.Flags
	var printConfig bool
	own := allinone.DefaultOptions()
	cmd := &cobra.Command{
		Use:   "member",
		Short: "Run one member in one process, with etcd's own flags",
		Long: `Runs one member (its four daemons in one process) with the flags of etcd, their
ETCD_* environment variables, or etcd's configuration file. Flags of etcd that mean
nothing here are accepted and named in the log; flags that would promise what is not
there yet are refused. Quartet's own flags have QUARTET_MEMBER_* variables.`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if print, err := cmd.Flags().GetBool("version"); err == nil && print {
				fmt.Fprint(cmd.OutOrStdout(), versionText())
				return nil
			}
			c, err := flags.Config(os.Environ())
			err = errors.Join(err, own.Memory.Validate())
			if printConfig {
				return errors.Join(err, flags.Print(cmd.OutOrStdout()))
			}
			if err != nil {
				return err
			}
			return runMember(cmd, c, own, flags.LevelFrom())
		},
	}
	cmd.AddCommand(memberTools()...)
	flags = etcdflags.Register(cmd.Flags())
	cmd.Flags().StringVar(&own.Engine, "engine", own.Engine, "storage engine: badger, pebble or memory (Quartet's own flag)")
	cmd.Flags().BoolVar(&printConfig, "print-config", false, "print the configuration as a file, check it and exit (Quartet's own flag)")
	cmd.Flags().Int64Var(&own.LogLagBytes, "log-lag-bytes", own.LogLagBytes, "size up to which the log is kept for members that are behind (Quartet's own flag)")
	cmd.Flags().Int64Var(&own.DiskReserveBytes, "disk-reserve-bytes", own.DiskReserveBytes, "least bytes left on the disk before the NOSPACE alarm; 0 does not look (Quartet's own flag)")
	cmd.Flags().BoolVar(&own.PromoteLearners, "promote-learners", own.PromoteLearners, "learners become voters by themselves once they are ready; give it to all members (Quartet's own flag)")
	cmd.Flags().BoolVar(&own.LearnerWatches, "learner-watches", own.LearnerWatches, "serve watches also as a learner, which may be behind (Quartet's own flag)")
	cmd.Flags().StringSliceVar(&own.ConsoleListen, "console-listen", nil, "addresses for a page that shows the cluster, its keys and events (Quartet's own flag)")
	cmd.Flags().DurationVar(&own.ConnectionAgeMax, "max-connection-age", 0, "age at which clients are asked to connect anew, to spread them over members; 0 is never (Quartet's own flag)")
	cmd.Flags().DurationVar(&own.CheckpointInterval, "checkpoint-interval", own.CheckpointInterval, "how much longer than granted a lease may live for changes of the leader (Quartet's own flag)")
	cmd.Flags().DurationVar(&own.ScrubInterval, "scrub-interval", own.ScrubInterval, "pause between two verifications of the store's segments and index, of which the first runs at the start; 0 disables them (Quartet's own flag)")
	memory := pflag.NewFlagSet("memory", pflag.ContinueOnError)
	own.Memory.AddFlags(memory)
	memory.VisitAll(func(f *pflag.Flag) { f.Usage += " (Quartet's own flag)" })
	cmd.Flags().AddFlagSet(memory)
	return cmd
}
