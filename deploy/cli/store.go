package cli

import (
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

// storeCommand groups the tools for the data directory of a stopped store.
func storeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "store", Short: "Verify, repair, convert or save the data directory of a stopped store"}
	cmd.AddCommand(storeVerify(), storeRebuild(), storeConvert(), storeSnapshot(), storeSalvage())
	return cmd
}

func storeVerify() *cobra.Command {
	var f storeFlags
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Verify the segments, the index and every row of a store",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return f.run(cmd, "intact", offline.Verify) },
	}
	f.add(cmd, "engine")
	return cmd
}

func storeRebuild() *cobra.Command {
	var f storeFlags
	cmd := &cobra.Command{
		Use:   "rebuild",
		Short: "Build a new index from the segments of a store",
		Long: `Replaces the index of a stopped store with a new index, and then verifies the store. No data is lost,
because the index is derived from the segments. A running store rebuilds a corrupt index automatically.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd, "rebuilt", offline.Rebuild) },
	}
	f.add(cmd, "engine")
	return cmd
}

func storeConvert() *cobra.Command {
	var f storeFlags
	var to string
	convert := func(dir, from string, log *slog.Logger, report progress.Func) (offline.StoreInfo, error) {
		return offline.Convert(dir, from, to, log, report)
	}
	cmd := &cobra.Command{
		Use:   "convert",
		Short: "Convert a store to another storage engine, in place",
		Long: `Builds an index of another engine for a stopped store, and then removes the old index. A store that is started
with another --engine does the same.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd, "converted", convert) },
	}
	f.add(cmd, "from")
	cmd.Flags().StringVar(&to, "to", stored.EnginePebble, "storage engine to convert to, which must be durable")
	return cmd
}

func storeSnapshot() *cobra.Command {
	var f storeFlags
	var acceptLoss bool
	cmd := &cobra.Command{
		Use:   "snapshot FILE",
		Short: "Save a snapshot of a stopped store to a file",
		Long: `Saves a snapshot in etcd's format from a stopped member. The snapshot includes the writes that are
only in the member's Raft log, committed or not. They are applied to a temporary copy of the store
beside FILE. The command fails if that log cannot be read, or if the store was killed and no log is found.
With separate daemons, set --log-dir.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var later []*consensuspb.Entry
			if !acceptLoss {
				if later, err = f.loggedWrites(); err != nil {
					return err
				}
			}
			b := bar.New(cmd.ErrOrStderr())
			info, err := offline.SaveSnapshot(f.dir, f.engine, args[0], later, daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "Snapshot saved at %s: %d keys at revision %d, index %d\n", args[0], info.Keys, info.Revision, info.Index)
			}
			if err == nil && later != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "The last writes come from the Raft log, and may include some that no client saw succeed.")
			}
			return err
		},
	}
	f.add(cmd, "engine")
	f.addLogDir(cmd)
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false, "save the store without the Raft log, even if it lacks acknowledged writes")
	return cmd
}

// storeFlags identifies the store that a tool works on.
type storeFlags struct{ dir, engine, logDir string }

func (f *storeFlags) add(cmd *cobra.Command, engineFlag string) {
	cmd.Flags().StringVar(&f.dir, "data-dir", "", "data directory of the store, such as default.etcd/store (required)")
	_ = cmd.MarkFlagRequired("data-dir") // it was just added
	cmd.Flags().StringVar(&f.engine, engineFlag, "", "current storage engine of the store; empty detects it")
	settings.Caseless.Mark(cmd.Flags(), engineFlag)
	settings.Overridable.Mark(cmd.Flags(), engineFlag)
}

// storeTool is the signature of offline.Verify and similar functions.
type storeTool func(dir, engine string, log *slog.Logger, report progress.Func) (offline.StoreInfo, error)

// run runs tool with a progress bar. On success it prints result and a summary of the store.
func (f *storeFlags) run(cmd *cobra.Command, result string, tool storeTool) error {
	b := bar.New(cmd.ErrOrStderr())
	i, err := tool(f.dir, f.engine, daemon.NewLog("warn"), b.Report)
	b.Clear()
	if err == nil {
		fmt.Fprintf(cmd.OutOrStdout(), "%s: %d keys of %d bytes at revision %d, compacted at %d; index %d, %d rows\n",
			result, i.Keys, i.LiveBytes, i.Revision, max(0, i.Compact), i.Index, i.Rows)
	}
	return err
}
