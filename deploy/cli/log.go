package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

// logCommand is about a member's log while the member is stopped.
func logCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "log", Short: "Inspect or repair the Raft log of a stopped member"}
	cmd.AddCommand(logInspect(), logRepair())
	return cmd
}

func logInspect() *cobra.Command {
	dir := ""
	cmd := &cobra.Command{
		Use:   "inspect",
		Short: "Verify every entry of a Raft log, and print its state and membership",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := consensusd.InspectLog(consensusDir(dir), daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err != nil {
				return err
			}
			st := info.Status
			w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
			for _, line := range []struct {
				name  string
				value any
			}{
				{"cluster", fmt.Sprintf("%x", st.ClusterId)}, {"member", fmt.Sprintf("%x", st.MemberId)}, {"epoch", st.Epoch},
				{"entries", fmt.Sprintf("%d to %d, last term %d", st.First, st.Last, info.LastTerm)},
				{"payloads", fmt.Sprintf("%d, with %d bytes in total", info.Payloads, info.DataLength)}, {"bytes", info.Bytes},
				{"term", st.Term}, {"vote", fmt.Sprintf("%x", info.Vote)}, {"commit index (lower bound)", max(st.Commit, st.Applied)},
			} {
				fmt.Fprintf(w, "%s\t%v\n", line.name, line.value)
			}
			if info.Lost {
				fmt.Fprintln(w, "unusable\tthe log has lost entries, so the member must not vote")
			}
			for _, m := range st.Members {
				fmt.Fprintf(w, "member %x\t%s %v learner=%t started=%t\n", m.Id, m.Name, keytext.HidePasswords(fmt.Sprint(m.PeerUrls)), m.Learner, m.Log != 0)
			}
			for _, id := range st.Removed {
				fmt.Fprintf(w, "removed\t%x\n", id)
			}
			return w.Flush()
		},
	}
	addConsensusDir(cmd, &dir)
	return cmd
}

func logRepair() *cobra.Command {
	var dir, storeDir, engine string
	var accept bool
	cmd := &cobra.Command{
		Use:   "repair",
		Short: "Rebuild a single-member cluster from a corrupt, rolled-back or missing Raft log",
		Long: `Rebuilds a single-member cluster from a member whose Raft log is corrupt, rolled back or missing.
If the intact part of the log continues the member's store, the command keeps both. Otherwise it keeps
the store, which may lack the last few seconds of writes. The old log stays in the subdirectory kept-log-*.
With separate daemons, stop the member's consensusd and stored, and set --store-dir.

WARNING: acknowledged writes that are in neither the intact log nor the store are lost. First run
"quartet status" with the endpoints of all members. If one has a quorum, use "quartet member replace" instead.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !accept {
				return errors.New("--accept-loss is required, to confirm that acknowledged writes may be lost")
			}
			log := daemon.NewLog("warn")
			b := bar.New(cmd.ErrOrStderr())
			defer b.Clear()
			storeDir, err := findStore(dir, storeDir)
			if err != nil {
				return err
			}
			store, err := offline.Position(storeDir, log)
			if err == nil && store.After != nil {
				_, err = offline.Verify(storeDir, engine, log, b.Report)
			}
			if err != nil {
				return fmt.Errorf("verify the member's store: %w", err)
			}
			r, err := consensusd.RepairLog(consensusDir(dir), store, log, b.Report)
			b.Clear()
			switch {
			case err != nil:
				return err
			case r.Damage == nil:
				fmt.Fprintln(cmd.OutOrStdout(), "the log is intact; nothing was changed")
			case r.StoreOnly:
				fmt.Fprintf(cmd.OutOrStdout(), "kept the store's data up to index %d; the log does not continue from there, so any later writes are lost; "+
					"the old log is in %s\n  %v\n", r.Last, r.Aside, r.Damage)
			default:
				fmt.Fprintf(cmd.OutOrStdout(), "kept all entries up to index %d; the old log is in %s\n  %v\n", r.Last, r.Aside, r.Damage)
			}
			return nil
		},
	}
	addConsensusDir(cmd, &dir)
	addStoreDir(cmd, &storeDir)
	cmd.Flags().StringVar(&engine, "engine", engine, "storage engine of the member's store; empty detects it")
	settings.Caseless.Mark(cmd.Flags(), "engine")
	settings.Overridable.Mark(cmd.Flags(), "engine")
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "confirm that acknowledged writes may be lost (required)")
	return cmd
}

// addConsensusDir adds --data-dir to a command that needs the member's Raft log.
func addConsensusDir(cmd *cobra.Command, dir *string) {
	cmd.PreRunE = func(*cobra.Command, []string) error { return install.CheckLog(*dir) }
	cmd.Flags().StringVar(dir, "data-dir", "", "data directory of the member, or of its consensusd (required)")
	_ = cmd.MarkFlagRequired("data-dir") // it was just added
}

// addStoreDir adds --store-dir to a command that continues from the member's log and store.
func addStoreDir(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "store-dir", "", "data directory of the member's stopped stored; required with separate daemons")
}

// findStore returns the directory of the member's store, given --data-dir and --store-dir. The store can have writes that
// the log lacks, and a recovery that ignored the store would discard them.
func findStore(dataDir, storeDir string) (string, error) {
	inside, beside := filepath.Join(dataDir, install.StoreDir), filepath.Join(dataDir, "..", install.StoreDir)
	switch {
	case storeDir != "" && !isDir(storeDir):
		return "", fmt.Errorf("--store-dir=%s is not a directory", storeDir)
	case storeDir != "" && stored.DirLayout().Check(storeDir) != nil:
		return "", fmt.Errorf("--store-dir=%s holds no store, but other files; specify the --data-dir of the member's stored, "+
			"or an empty directory if the store is lost", storeDir)
	case storeDir != "":
		return storeDir, nil
	case consensusDir(dataDir) != dataDir, isDir(inside):
		return inside, nil
	case filepath.Base(dataDir) == install.LogDir && isDir(beside):
		return beside, nil
	}
	return "", fmt.Errorf("%s holds no store, and the store may have writes that the Raft log lacks. "+
		"Stop the member's stored, and set --store-dir to its data directory, or to an empty directory if the store is lost", dataDir)
}

// consensusDir is where consensusd keeps its log in a member's data directory.
func consensusDir(dir string) string {
	if own := filepath.Join(dir, "consensus"); isDir(own) {
		return own
	}
	return dir
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
