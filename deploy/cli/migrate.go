package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/internal/migrate"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored"
)

func migrateCommand() *cobra.Command {
	var o restoreOptions
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Copy a running etcd into the data directory of a new member",
		Long: `Keeps the data directory of a new member current with a running cluster, the source. Run it once for
each new member, with that member's --name and --initial-* flags. The source keeps serving meanwhile.

When every member has printed "ready for the cut-over", run "quartet migrate cut-over". Each migration
then applies the last revision, prints that revision and a digest, and exits. Stop the source and start
the new members. Keys keep their revisions and leases keep their IDs, so clients resume their watches.

An interrupted migration starts again from a new snapshot. A member does not start on an unfinished directory.`,
		Args: cobra.NoArgs,
	}
	source := addSourceFlags(cmd)
	fs := cmd.Flags()
	fs.StringVar(&o.dir, "data-dir", "", "data directory to create; it must be empty or hold an unfinished migration (required)")
	fs.StringVar(&o.Store.Engine, "engine", stored.EngineBadger, "storage engine that the member will be started with, such as badger or pebble")
	settings.Caseless.Mark(fs, "engine")
	settings.Overridable.Mark(fs, "engine")
	fs.StringVar(&o.membership.Name, "name", "default", "name of this member")
	fs.StringVar(&o.membership.Cluster, "initial-cluster", "", "name=URL of every new member, separated by commas; the default is this member alone")
	fs.StringVar(&o.membership.Token, "initial-cluster-token", "etcd-cluster", "token from which the member IDs are derived; the cluster ID also depends on the data")
	fs.StringVar(&o.membership.PeerURLs, "initial-advertise-peer-urls", "http://localhost:2380", "peer URLs of this member, separated by commas")
	changeMembership := fs.Bool("change-membership", false, "accept an --initial-cluster that omits, replaces or adds voters of the source")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return runMigration(cmd, source, o, *changeMembership) }
	cmd.AddCommand(migrateCutOver(), migrateAbort())
	return cmd
}

func runMigration(cmd *cobra.Command, source *clientFlags, o restoreOptions, changeMembership bool) error {
	if o.dir == "" {
		return errors.New("--data-dir is required: specify the new member's data directory")
	}
	if err := install.Reserve(filesys.OS(), install.Migration, allinone.MemberDirLayout(), install.Target{Dir: o.dir}); err != nil {
		return err
	}
	if err := stored.CheckDurableEngine(o.Store.Engine); err != nil {
		return err
	}
	seed, err := o.membership.Seed()
	if err != nil {
		return err
	}
	client, err := sourceConfig(source)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b, out := bar.New(cmd.ErrOrStderr()), cmd.OutOrStdout()
	result, err := migrate.Run(ctx, migrate.Config{
		Source: client, DataDir: o.dir, Engine: o.Store.Engine, Seed: *seed, ChangeMembership: changeMembership, Progress: b.Report,
		Log: slog.New(slog.NewTextHandler(barClearingWriter{cmd.ErrOrStderr(), b}, nil)),
		Ready: func(revision int64) {
			b.Clear()
			fmt.Fprintf(out, "ready for the cut-over: all keys match the source, and %s is at revision %d\n", o.dir, revision)
		},
	})
	b.Clear()
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("interrupted: %s is unfinished; run the command again", o.dir)
	} else if err != nil {
		return err
	}
	fmt.Fprintf(out, "finished at revision %d: %d keys, %d leases, digest %s, cluster ID %x\n",
		result.Revision, result.Keys, result.Leases, result.Digest, result.ClusterID)
	fmt.Fprintf(out, "Stop the source, then start the member. If the cut-over is aborted, %s is stale and must not be started.\n", o.dir)
	return nil
}

const freezeWarning = `WARNING: while frozen, etcd 3.4 and 3.5 may let any client change users and roles without authentication.
Such changes are not copied, but they stay in etcd. Keep untrusted clients away until etcd has stopped.`

func migrateCutOver() *cobra.Command {
	return sourceCommand(&cobra.Command{
		Use:   "cut-over",
		Short: "Freeze the source, so that the running migrations finish",
		Long: fmt.Sprintf(`Freezes the source with a CORRUPT alarm for an unused member ID that starts with %d. The source
then refuses all writes and no lease expires. Reads and watches continue, and /health reports a failure.

The new cluster gets the users and roles that the source has when this command starts. etcd 3.4 reveals
them only in a snapshot, which the command saves in $TMPDIR before the freeze if there are users or roles.

%s

Run it only when every "quartet migrate" is ready for the cut-over; this command cannot check that.
The source stays frozen, also across restarts, until "quartet migrate abort".`, uint64(migrate.FreezeID), freezeWarning),
	}, func(ctx context.Context, source clientv3.Config, out, errOut io.Writer) error {
		revision, err := migrate.Freeze(ctx, source, slog.New(slog.NewTextHandler(errOut, nil)))
		if err == nil {
			fmt.Fprintf(out, "the source is frozen at revision %d\n", revision)
			fmt.Fprintln(errOut, freezeWarning)
		}
		return err
	})
}

func migrateAbort() *cobra.Command {
	return sourceCommand(&cobra.Command{
		Use:   "abort",
		Short: "Let the source take writes again after a cut-over",
		Long: `Deactivates the alarm of "quartet migrate cut-over", and no other alarm. Migrations that are still
running follow the source again. A directory whose migration has finished is stale and must not be started.

Do not abort once the new cluster has taken a write, because the source lacks that write.`,
	}, func(ctx context.Context, source clientv3.Config, out, errOut io.Writer) error {
		client, err := clientv3.New(source)
		if err != nil {
			return fmt.Errorf("connect to the source: %w", err)
		}
		defer client.Close()
		ctx, cancel := context.WithTimeout(ctx, askMax)
		defer cancel()
		wasFrozen, err := migrate.Unfreeze(ctx, client)
		switch {
		case err != nil:
			return err
		case wasFrozen:
			fmt.Fprintln(out, "the source is no longer frozen; every directory that finished in this cut-over is stale and must not be started")
			fmt.Fprintln(errOut, "WARNING: on etcd 3.4 and 3.5, check the users and roles, which any client may have changed during the freeze.")
		default:
			fmt.Fprintln(out, "the source was not frozen")
		}
		return nil
	})
}

// sourceCommand makes cmd call run with the client configuration of the source.
func sourceCommand(cmd *cobra.Command, run func(ctx context.Context, source clientv3.Config, out, errOut io.Writer) error) *cobra.Command {
	source := addSourceFlags(cmd)
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		config, err := sourceConfig(source)
		if err != nil {
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		return run(ctx, config, cmd.OutOrStdout(), cmd.ErrOrStderr())
	}
	return cmd
}

// addSourceFlags adds the client flags, with --from-endpoints in place of --endpoints. That flag has no default
// and no variable, so that a cut-over never freezes a cluster that the operator did not name.
func addSourceFlags(cmd *cobra.Command) *clientFlags {
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	f := addClientFlags(all)
	all.VisitAll(func(flag *pflag.Flag) {
		if flag.Name == "endpoints" {
			flag.Changed = true
		} else {
			cmd.Flags().AddFlag(flag)
		}
	})
	cmd.Flags().StringSliceVar(&f.endpoints, "from-endpoints", nil, "comma-separated client addresses of all members of the source (required)")
	settings.Address.Mark(cmd.Flags(), "from-endpoints")
	return f
}

func sourceConfig(f *clientFlags) (clientv3.Config, error) {
	if len(f.endpoints) == 0 {
		return clientv3.Config{}, errors.New("--from-endpoints is required: specify the client addresses of the source")
	}
	return f.config()
}

// barClearingWriter clears a progress bar before each write.
type barClearingWriter struct {
	io.Writer
	bar *bar.Bar
}

func (w barClearingWriter) Write(line []byte) (int, error) {
	w.bar.Clear()
	return w.Writer.Write(line)
}
