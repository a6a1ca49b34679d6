package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/stored"
)

// backupRestoreOptions holds the flags of "backup restore".
type backupRestoreOptions struct {
	restoreOptions
	point                         backup.Point
	from, toTime, output, tempDir string
	identityFile                  string
	undo                          undoOptions

	member                 string // see identifyMember
	bumpGiven, bumpSettled bool
	advisedBump            int64 // for the restore of --output
}

func backupRestore() *cobra.Command {
	var o backupRestoreOptions
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Create the data directory of a new cluster, or a snapshot, at any revision or time",
		Long: `Creates the data directory of a new cluster from a backup. Without --to-revision and --to-time, the
command restores the newest revision. The membership flags are those of "quartet snapshot restore".
Users and roles are those of the newest base at or before the point.

Without --bump-revision, the command adds as many billions to the revision as are needed to exceed
every chain and every earlier restore. It records the result in the backup.

All members of a cluster must be restored to the same revision, from the same base. The command prints
both. An --initial-cluster of several members therefore requires --to-revision or --to-time.

With --output, the command writes a snapshot that Quartet and etcd can restore. The snapshot's
revision is bumped only if --bump-revision is given.

With --prefix and --into, the command makes one prefix of a running cluster equal to its state at the
point, with ordinary writes. It keeps and reports concurrent writes. --dry-run lists the difference.

If a file that the restore needs is corrupt or missing, the command names the file and creates nothing.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			context.AfterFunc(ctx, stop) // a second signal ends the process at once
			if slices.ContainsFunc(undoFlags, cmd.Flags().Changed) {
				return o.runUndo(ctx, cmd.Flags(), cmd.OutOrStdout(), cmd.ErrOrStderr())
			}
			return o.run(ctx, cmd.Flags(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	fs := cmd.Flags()
	addBackupFrom(cmd, &o.from)
	fs.Int64Var(&o.point.Revision, "to-revision", 0, "revision to restore; the default is the newest revision")
	fs.StringVar(&o.toTime, "to-time", "", "restore the revisions that had reached the backup at this time, in RFC 3339 format")
	fs.StringVar(&o.point.Chain, "chain", "", "name or number of the chain to restore from; the default is the chain that holds the point")
	fs.BoolVar(&o.point.AcceptEarlier, "accept-earlier", false, "restore an earlier revision if a file is corrupt or missing, or if the backup ends before the point")
	fs.StringVar(&o.output, "output", "", "snapshot file to create in place of a data directory")
	fs.StringVar(&o.tempDir, "temp-dir", "", "directory for temporary files; the default is the data directory, the directory of --output, or with --into $TMPDIR or /tmp")
	fs.StringVar(&o.identityFile, "identity-file", "", identityFileUsage)
	o.addFlags(fs)
	o.undo.addFlags(fs)
	return cmd
}

func (o *backupRestoreOptions) validate(fs *pflag.FlagSet) (err error) {
	if fs.Changed("to-revision") && fs.Changed("to-time") {
		return errors.New("--to-revision and --to-time exclude each other")
	}
	if fs.Changed("to-revision") && o.point.Revision < 1 {
		return fmt.Errorf("--to-revision=%d: must be at least 1", o.point.Revision)
	}
	if fs.Changed("to-time") {
		if o.point.Time, err = time.Parse(time.RFC3339, o.toTime); err != nil || o.point.Time.IsZero() {
			return fmt.Errorf("--to-time=%s: use RFC 3339 with a time zone, such as 2026-01-31T14:05:00Z", o.toTime)
		}
	}
	if o.store.Engine != stored.EngineBadger && o.store.Engine != stored.EnginePebble {
		return fmt.Errorf("--engine=%s: use badger or pebble", o.store.Engine)
	}
	if o.members < 0 {
		return fmt.Errorf("--members=%d: must not be negative", o.members)
	}
	if !fs.Changed("output") {
		return nil
	}
	if o.output == "" {
		return errors.New("--output is empty: specify a file")
	}
	for _, name := range append([]string{"data-dir", "members"}, membershipFlags...) {
		if fs.Changed(name) {
			return fmt.Errorf("--output writes a snapshot and takes no --%s", name)
		}
	}
	if !fs.Changed("bump-revision") {
		o.store.Bump = 0 // the restore of the snapshot bumps the revision
	}
	if _, err := os.Lstat(o.output); err == nil {
		return fmt.Errorf("%s exists; use another --output", o.output)
	}
	if info, err := os.Stat(filepath.Dir(o.output)); err != nil || !info.IsDir() {
		return fmt.Errorf("--output=%s: %s is not a directory", o.output, filepath.Dir(o.output))
	}
	return nil
}

func (o *backupRestoreOptions) run(ctx context.Context, fs *pflag.FlagSet, out, messages io.Writer) error {
	if err := o.validate(fs); err != nil {
		return err
	}
	dirs, seed, err := o.resolve(fs)
	if err != nil {
		return err
	}
	if seed != nil && len(seed.Members) > 1 && o.point.Revision == 0 && o.point.Time.IsZero() {
		return errors.New(`all members must be restored to the same revision: give each the same --to-revision or --to-time; "quartet backup list" shows the ranges`)
	}
	o.member, o.bumpGiven = o.identifyMember(seed), fs.Changed("bump-revision")
	b := bar.New(messages)
	var result backup.Restored
	if o.output != "" {
		dirs = []string{o.output}
		var plan *backup.Plan
		if plan, err = o.plan(ctx, messages); err == nil {
			result, err = o.writeSnapshot(ctx, plan, b)
		}
	} else {
		// The directories are claimed before the first request, which can take long.
		err = fillDataDirs(ctx, dirs, func(work []string) error {
			plan, err := o.plan(ctx, messages)
			if err == nil {
				result, err = o.writeMembers(ctx, plan, work, seed, b)
			}
			return err
		})
	}
	b.Clear()
	if err != nil {
		return withBackupRemedy(err)
	}
	printWarnings(messages, result.Warnings)
	if result.Earlier != nil {
		fmt.Fprintf(messages, "warning: %v; revision %d was restored in place of %s\n", result.Earlier, result.Revision, o.point)
	}
	for _, dir := range dirs {
		fmt.Fprintf(out, "restored %s to revision %d of %s\n", dir, result.Revision, backup.FormatTime(result.Time))
	}
	fmt.Fprintf(out, "chain: %s\nbase: %s\n", result.Chain, filepath.Base(result.Base))
	if o.store.Bump > 0 {
		fmt.Fprintf(out, "the revision is bumped to %d\n", result.Revision+o.store.Bump)
	}
	if o.member != "" && o.store.Bump > backup.BumpStep {
		fmt.Fprintf(out, "all members need this revision; --bump-revision=%d selects it\n", o.store.Bump)
	}
	return nil
}

// plan finds the point in the backup, and prints the warnings. The caller applies withBackupRemedy to the error.
func (o *backupRestoreOptions) plan(ctx context.Context, messages io.Writer) (*backup.Plan, error) {
	identities, err := loadIdentities("--identity-file", o.identityFile)
	if err != nil {
		return nil, err
	}
	target, err := openBackup("--from", o.from)
	if err != nil {
		return nil, err
	}
	plan, err := backup.NewPlan(ctx, target, o.point)
	if err != nil {
		return nil, err
	}
	plan.Identities = identities
	printWarnings(messages, plan.Warnings)
	return plan, nil
}

// writeMembers writes a store and a consensus directory into each of the empty directories.
func (o *backupRestoreOptions) writeMembers(ctx context.Context, plan *backup.Plan, dirs []string, seed *consensusd.Seed,
	b *bar.Bar,
) (first backup.Restored, err error) {
	for i, dir := range dirs {
		result, info, err := o.writeStore(ctx, plan, filepath.Join(dir, "store"), cmp.Or(o.tempDir, dir), b)
		if err != nil {
			return first, err
		}
		if i == 0 {
			first = result
		} else if result.Base != first.Base || result.Revision != first.Revision {
			return first, errors.New("the backup's files changed during the restore, so the members would differ; run the command again")
		}
		if err := createConsensus(dir, seed, info.SeedID(), daemon.NewLog("warn")); err != nil {
			return first, err
		}
	}
	o.recordBump(ctx, plan, &first)
	return first, context.Cause(ctx)
}

func (o *backupRestoreOptions) writeSnapshot(ctx context.Context, plan *backup.Plan, b *bar.Bar) (backup.Restored, error) {
	temp, err := os.MkdirTemp(cmp.Or(o.tempDir, filepath.Dir(o.output)), "quartet-restore-")
	if err != nil {
		return backup.Restored{}, err
	}
	defer os.RemoveAll(temp)
	store := filepath.Join(temp, "store")
	result, _, err := o.writeStore(ctx, plan, store, temp, b)
	if err == nil {
		o.recordBump(ctx, plan, &result)
		_, err = stored.SaveSnapshot(store, o.store.Engine, o.output, daemon.NewLog("warn"), b.Report)
	}
	return result, err
}

// writeStore carries out the plan in a new store in dir.
func (o *backupRestoreOptions) writeStore(ctx context.Context, plan *backup.Plan, dir, tempDir string,
	b *bar.Bar,
) (result backup.Restored, info stored.ImportInfo, err error) {
	temp, err := os.MkdirTemp(tempDir, "quartet-restore-")
	if err != nil {
		return result, info, err
	}
	defer os.RemoveAll(temp)
	c := o.store
	c.DataDir, c.File = dir, filepath.Join(temp, "base.db")
	var store *stored.Import
	result, err = plan.Restore(ctx, c.File, func() (_ backup.Importer, err error) {
		store, err = stored.OpenImport(c, daemon.NewLog("warn"), b.Report)
		return store, err
	}, b.Report)
	if err = cmp.Or(err, context.Cause(ctx)); err == nil {
		result.Warnings = append(result.Warnings, o.settleBump(ctx, plan, result)...)
		store.SetBump(o.store.Bump)
		info, err = store.Finish(stored.FinishOptions{})
	}
	if store != nil {
		err = errors.Join(err, store.Close())
	}
	return result, info, err
}
