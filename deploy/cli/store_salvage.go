package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/commands"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/stored/offline"
)

func storeSalvage() *cobra.Command {
	var f storeFlags
	var o offline.SalvageOptions
	cmd := &cobra.Command{
		Use:   "salvage FILE",
		Short: "Save the readable data of a corrupt store as a snapshot, and list the lost keys",
		Long: `Saves the current keys, leases, users and roles of a stopped store as a snapshot in etcd's format, without
the history. Use it if the store is corrupt and no other member has its data. It changes no file of the store.
FILE must not exist, and its disk needs free space of up to three times the store's size.

The output lists each affected item. A "lost" item is not in the snapshot. An "uncertain" item is in the
snapshot with its last readable value, but an unreadable record may have changed or deleted it. A "logged"
request is in the Raft log after the store's last checkpoint, so the snapshot may lack it. With separate
daemons, set --log-dir to list these requests.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b := bar.New(cmd.ErrOrStderr())
			o.File, o.List = args[0], clearingWriter{cmd.OutOrStdout(), b.Clear}
			result, err := offline.Salvage(f.dir, f.engine, o, daemon.NewLog("warn"), b.Report)
			b.Clear()
			if err == nil {
				f.listLogged(cmd.OutOrStdout(), result.Position)
				printSalvaged(cmd.OutOrStdout(), result, o.File)
			}
			return err
		},
	}
	f.add(cmd, "engine")
	f.addLogDir(cmd)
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

func printSalvaged(out io.Writer, s offline.Salvaged, file string) {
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
	fmt.Fprintf(out, `Authentication is %s in the snapshot.
In a cluster, stop and salvage all members, and restore the file with the highest revision on every member.
Keep the old directory. Restore to a new one, with the member's --name and --initial-* flags, and start the member there:
  quartet snapshot restore '%s' --data-dir NEW_DIRECTORY
`, state, strings.ReplaceAll(file, "'", `'\''`))
}

// listLogged lists the writes that the member's Raft log has after the store's position. They are not applied, because
// their results can depend on lost keys.
func (f *storeFlags) listLogged(out io.Writer, store *consensuspb.DeliverStart) {
	dir, err := f.findLog()
	if err == nil {
		err = consensusd.ReadLogAfterStore(dir, store, daemon.NewLog("warn"), func(e *consensuspb.Entry) error { return listBatch(out, e.Payload) })
	}
	after := store.GetAfter().GetIndex()
	if errors.Is(err, consensusd.ErrIncomplete) {
		fmt.Fprintf(out, "WARNING: the snapshot may lack the writes after log index %d, and the Raft log no longer has all of them.\n", after)
	} else if err != nil {
		fmt.Fprintf(out, "WARNING: the snapshot may lack the writes after log index %d, which cannot be listed: %v\n", after, err)
	}
}

// listBatch prints one line for each change that the commands of a log entry may make.
func listBatch(out io.Writer, payload []byte) error {
	lines, err := describeBatch(payload)
	for _, line := range lines {
		fmt.Fprintln(out, "logged", line)
	}
	return err
}

// describeBatch names each change that the commands of a log entry may make.
func describeBatch(payload []byte) (lines []string, err error) {
	var batch logpb.Batch
	if err := proto.Unmarshal(payload, &batch); err != nil {
		return nil, err
	}
	for _, c := range batch.Commands {
		changes, err := commands.Describe(c.Kind, c.Body)
		if err != nil {
			return lines, err
		}
		lines = append(lines, changes...)
	}
	return lines, nil
}
