package main

import (
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored"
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
		RunE:  func(cmd *cobra.Command, _ []string) error { return f.run(cmd, "intact", stored.Verify) },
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
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd, "rebuilt", stored.Rebuild) },
	}
	f.add(cmd, "engine")
	return cmd
}

func storeConvert() *cobra.Command {
	var f storeFlags
	var to string
	convert := func(dir, from string, log *slog.Logger, report progress.Func) (stored.StoreInfo, error) {
		return stored.Convert(dir, from, to, log, report)
	}
	cmd := &cobra.Command{
		Use:   "convert",
		Short: "Convert a store to another storage engine, in place",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return f.run(cmd, "converted", convert) },
	}
	f.add(cmd, "from")
	cmd.Flags().StringVar(&to, "to", stored.EnginePebble, "storage engine to convert to: badger or pebble")
	return cmd
}

func storeSnapshot() *cobra.Command {
	var f storeFlags
	cmd := &cobra.Command{
		Use:   "snapshot FILE",
		Short: "Save a snapshot of a stopped store to a file",
		Long: `Saves a snapshot in etcd's format from a member that can no longer be started. The snapshot contains
everything that the store had applied when it stopped. If the store was killed, the snapshot may lack
the last few seconds of writes, which are only in the Raft log.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := stored.SaveSnapshot(f.dir, f.engine, args[0], daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "Snapshot saved at %s: %d keys at revision %d, index %d\n", args[0], info.Keys, info.Revision, info.Index)
			}
			return err
		},
	}
	f.add(cmd, "engine")
	return cmd
}

func storeSalvage() *cobra.Command {
	var f storeFlags
	var o stored.SalvageOptions
	cmd := &cobra.Command{
		Use:   "salvage FILE",
		Short: "Save the readable data of a corrupt store as a snapshot, and list the lost keys",
		Long: `Saves the current keys, leases, users and roles of a stopped store as a snapshot in etcd's format, without
the history. Use it if the store is corrupt and no other member has its data. It changes no file of the store.
FILE must not exist, and its disk needs free space of up to three times the store's size.

The output lists each affected item. A "lost" item is not in the snapshot. An "uncertain" item is in the
snapshot with its last readable value, but an unreadable record may have changed or deleted it.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b := bar.New(cmd.ErrOrStderr())
			o.File, o.List = args[0], clearingWriter{cmd.OutOrStdout(), b.Clear}
			result, err := stored.Salvage(f.dir, f.engine, o, daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				printSalvaged(cmd.OutOrStdout(), result, o.File, f.engine)
			}
			return err
		},
	}
	f.add(cmd, "engine")
	cmd.Flags().BoolVar(&o.DisableAuth, "disable-auth", false, "turn authentication off in the snapshot; required if the user root is lost")
	return cmd
}

// clearingWriter removes a progress bar from the terminal before it writes.
type clearingWriter struct {
	out      io.Writer
	clearBar func()
}

func (w clearingWriter) Write(p []byte) (int, error) {
	w.clearBar()
	return w.out.Write(p)
}

func printSalvaged(out io.Writer, s stored.Salvaged, file, engine string) {
	fmt.Fprintf(out, "Snapshot saved at %s: %d keys at revision %d; %d lost, %d uncertain\n", file, s.Keys, s.Revision, s.Lost, s.Uncertain)
	if s.Incomplete {
		fmt.Fprintln(out, "WARNING: some records could not be identified, so the snapshot may lack changes that are not listed.")
	}
	state := "disabled"
	if s.AuthEnabled {
		state = "enabled"
	} else if s.Incomplete {
		fmt.Fprintln(out, "WARNING: if the cluster used authentication, enable it again before clients can connect.")
	}
	fmt.Fprintf(out, `Authentication is %s in the snapshot. Writes that are only in the Raft log are not included.
Keep the old directory. Restore the snapshot to a new one, and start the member there:
  quartet snapshot restore '%s' --engine %s --data-dir NEW_DIRECTORY
`, state, strings.ReplaceAll(file, "'", `'\''`), engine)
}

// storeFlags identifies the store that a tool works on.
type storeFlags struct{ dir, engine string }

func (f *storeFlags) add(cmd *cobra.Command, engineFlag string) {
	cmd.Flags().StringVar(&f.dir, "data-dir", "", "data directory of the store, such as default.etcd/store (required)")
	_ = cmd.MarkFlagRequired("data-dir") // it was just added
	cmd.Flags().StringVar(&f.engine, engineFlag, stored.EngineBadger, "current storage engine of the store: badger or pebble")
}

// storeTool is the signature of stored.Verify and similar functions.
type storeTool func(dir, engine string, log *slog.Logger, report progress.Func) (stored.StoreInfo, error)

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
