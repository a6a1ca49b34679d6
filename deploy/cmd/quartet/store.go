package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/stored"
)

// storeCommand is about a store's data directory while no store runs on it.
func storeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "store", Short: "Verify, repair, convert or save the data directory of a stopped store"}
	dir, from, to := "", stored.EngineBadger, stored.EnginePebble
	show := func(cmd *cobra.Command, done string, i stored.StoreInfo) {
		fmt.Fprintf(cmd.OutOrStdout(), "%s: %d keys of %d bytes at revision %d, compacted at %d; index %d, %d rows\n",
			done, i.Keys, i.LiveBytes, i.Revision, max(0, i.Compact), i.Index, i.Rows)
	}
	verify := &cobra.Command{
		Use:   "verify",
		Short: "Verify the segments, the index and every row of a store",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := stored.Verify(dir, from, daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				show(cmd, "intact", info)
			}
			return err
		},
	}
	rebuild := &cobra.Command{
		Use:   "rebuild",
		Short: "Build a new index from the segments of a store",
		Long: `Replaces the index of a stopped store with a new one, and then verifies the store. The index holds no data of
its own, so nothing is lost. A running store does this by itself when it finds that its index is corrupt.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := stored.Rebuild(dir, from, daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				show(cmd, "rebuilt", info)
			}
			return err
		},
	}
	convert := &cobra.Command{
		Use:   "convert",
		Short: "Move a store to another engine, in its place",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := stored.Convert(dir, from, to, daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				show(cmd, "converted", info)
			}
			return err
		},
	}
	save := &cobra.Command{
		Use:   "snapshot FILE",
		Short: "Write what a store has to a snapshot, as a running member gives it",
		Long: `Makes a snapshot, in etcd's format, of a member that cannot be started any more. It has all that the
store had applied when it was stopped. One that was killed may lack the last seconds: the log has them, not the store.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := stored.SaveSnapshot(dir, from, args[0], daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "Snapshot saved at %s: %d keys at revision %d, index %d\n", args[0], info.Keys, info.Revision, info.Index)
			}
			return err
		},
	}
	for _, c := range []*cobra.Command{verify, rebuild, convert, save} {
		c.Flags().StringVar(&dir, "data-dir", dir, "the store's own directory, for instance default.etcd/store")
		_ = c.MarkFlagRequired("data-dir") // it was just added
	}
	for _, c := range []*cobra.Command{verify, rebuild, save} {
		c.Flags().StringVar(&from, "engine", from, "engine of the store: badger or pebble")
	}
	convert.Flags().StringVar(&from, "from", from, "engine of the store")
	convert.Flags().StringVar(&to, "to", to, "engine to have it in")
	cmd.AddCommand(verify, rebuild, convert, save)
	return cmd
}
