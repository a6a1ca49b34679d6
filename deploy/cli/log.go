package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/keytext"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored"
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
	dir, accept, engine := "", false, ""
	cmd := &cobra.Command{
		Use:   "repair",
		Short: "Rebuild a single-member cluster from a corrupt, rolled-back or missing Raft log",
		Long: `Rebuilds a single-member cluster from a member whose Raft log is corrupt, rolled back or missing.
It uses the intact part of the log and the member's store, which may lack the last few seconds of
writes. The old log is kept next to the new log.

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
			var at logid.ID
			if own := filepath.Join(dir, "store"); isDir(own) {
				info, err := stored.Verify(own, engine, log, b.Report)
				if err != nil {
					return fmt.Errorf("verify the member's store: %w", err)
				}
				at = info.Log
			}
			r, err := consensusd.RepairLog(consensusDir(dir), at, log, b.Report)
			b.Clear()
			switch {
			case err != nil:
				return err
			case r.Damage == nil:
				fmt.Fprintln(cmd.OutOrStdout(), "the log is intact; nothing was changed")
			default:
				fmt.Fprintf(cmd.OutOrStdout(), "kept all entries up to index %d; the old log is in %s\n  %v\n", r.Last, r.Aside, r.Damage)
			}
			return nil
		},
	}
	addConsensusDir(cmd, &dir)
	cmd.Flags().StringVar(&engine, "engine", engine, "storage engine of the member's store; empty detects it")
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "confirm that acknowledged writes may be lost (required)")
	return cmd
}

// addConsensusDir adds --data-dir to a command that needs the member's Raft log.
func addConsensusDir(cmd *cobra.Command, dir *string) {
	cmd.PreRunE = func(*cobra.Command, []string) error { return install.CheckLog(*dir) }
	cmd.Flags().StringVar(dir, "data-dir", "", "data directory of the member, or of its consensusd (required)")
	_ = cmd.MarkFlagRequired("data-dir") // it was just added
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
