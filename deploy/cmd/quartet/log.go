package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored"
)

// logCommand is about a member's log while the member is stopped.
func logCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "log", Short: "Look into the log of a member that is stopped, or repair it"}
	cmd.AddCommand(logInspect(), logRepair())
	return cmd
}

func logInspect() *cobra.Command {
	dir := ""
	cmd := &cobra.Command{
		Use:   "inspect",
		Short: "Read every entry of a log, check it, and show whose it is",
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
				{"entries", fmt.Sprintf("%d to %d, of term %d at the end", st.First, st.Last, info.LastTerm)},
				{"payloads", fmt.Sprintf("%d of %d bytes", info.Payloads, info.DataLength)}, {"bytes", info.Bytes},
				{"term", st.Term}, {"vote", fmt.Sprintf("%x", info.Vote)}, {"commit index, at least", max(st.Commit, st.Applied)},
			} {
				fmt.Fprintf(w, "%s\t%v\n", line.name, line.value)
			}
			for _, m := range st.Members {
				fmt.Fprintf(w, "member %x\t%s %v learner=%t started=%t\n", m.Id, m.Name, m.PeerUrls, m.Learner, m.Log != 0)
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
	dir, accept, engine := "", false, stored.EngineBadger
	cmd := &cobra.Command{
		Use:   "repair",
		Short: "Go on with a damaged or lost log, when there is no other member",
		Long: `Makes a cluster of one of a member whose log is damaged, or that says it has lost it:
of what is whole of the log, and of its store, which has all but the last seconds.
WHAT IS IN NEITHER IS LOST, though it was acknowledged. Where other members are left,
replace this one instead (quartet member replace). The old log is kept beside the new
one.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !accept {
				return errors.New("--accept-loss: say that writes may be lost")
			}
			log := daemon.NewLog("warn")
			b := bar.New(cmd.ErrOrStderr())
			defer b.Clear()
			var at logid.ID
			if own := filepath.Join(dir, "store"); isDir(own) {
				info, err := stored.Verify(own, engine, log, b.Report)
				if err != nil {
					return fmt.Errorf("the store is damaged, too: %w", err)
				}
				at = info.Log
			}
			r, err := consensusd.RepairLog(consensusDir(dir), at, log, b.Report)
			b.Clear()
			switch {
			case err != nil:
				return err
			case r.Damage == nil:
				fmt.Fprintln(cmd.OutOrStdout(), "the log is whole; nothing was changed")
			default:
				fmt.Fprintf(cmd.OutOrStdout(), "kept everything up to index %d; the old log is in %s\n  %v\n", r.Last, r.Aside, r.Damage)
			}
			return nil
		},
	}
	addConsensusDir(cmd, &dir)
	cmd.Flags().StringVar(&engine, "engine", engine, "engine of the member's store: badger or pebble")
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "yes, I mean it")
	return cmd
}

func addConsensusDir(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "data-dir", "", "the member's data directory, or consensusd's own in it")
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
