package cli

import (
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

	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/restore"
	"github.com/quartet-kv/quartet/stored"
)

// backupRestoreOptions holds the flags of "backup restore".
type backupRestoreOptions struct {
	restoreOptions
	point                         backup.Point
	from, toTime, output, tempDir string
	identityFile                  string
	identities                    backup.Identities // set by plan
	undo                          undoOptions
}

func backupRestore() *cobra.Command {
	var o backupRestoreOptions
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Create the data directory of a new cluster, or a snapshot, at any revision or time",
		Long: `Creates the data directory of a new cluster from a backup. Without --to-revision and --to-time, the
command restores the newest revision. If the newest chain does not continue an older one, the command
lists these chains and requires --chain. The flags for the directories and the membership are those of
"quartet snapshot restore".
Users and roles are at most 10 seconds older than the keys.

Without --bump-revision, the command adds as many billions to the revision as are needed to exceed
every chain, every earlier restore and the data of --replace. It records the result in the backup.

Give all members the same --bump-revision, and the same --to-revision or --to-time. They must print the
same base, and the same time for the users and roles. Without --bump-revision, a repeated restore gets
a higher bump, and prints a warning.

With --output, the command writes a snapshot that Quartet and etcd can restore. The snapshot's
revision is bumped only if --bump-revision is given.

With --prefix and --into, the command makes one prefix of a running cluster equal to its state at the
point, with ordinary writes. It keeps and reports concurrent writes. --dry-run lists the difference.
Without --force, it writes only if the backup holds that cluster's current state.

If a file that the restore needs is corrupt or missing, the command names the file and restores nothing.
If the command fails, no server starts on a directory without data until you run the command again,
or move the directory's entry restore.unfinished away.`,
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
	fs.BoolVar(&o.point.AcceptEarlier, "accept-earlier", false, "restore an earlier revision, or earlier users and roles, if a file is corrupt or missing, or if the backup ends before the point")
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
	if err := stored.CheckDurableEngine(o.Store.Engine); err != nil {
		return err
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
	for _, name := range append([]string{"data-dir", "members", "store-dir", "consensus-dir"}, membershipFlags...) {
		if fs.Changed(name) {
			return fmt.Errorf("--output writes a snapshot and takes no --%s", name)
		}
	}
	if !fs.Changed("bump-revision") {
		o.Store.Bump = 0 // the restore of the snapshot bumps the revision
	}
	if _, err := os.Lstat(o.output); err == nil {
		return fmt.Errorf("%s exists; use another --output", o.output)
	}
	if info, err := os.Stat(filepath.Dir(o.output)); err != nil || !info.IsDir() {
		return fmt.Errorf("--output=%s: %s is not a directory", o.output, filepath.Dir(o.output))
	}
	return nil
}

// run restores a point into data directories, or into the snapshot file of --output.
func (o *backupRestoreOptions) run(ctx context.Context, fs *pflag.FlagSet, out, messages io.Writer) error {
	err := o.validate(fs)
	if err == nil && o.from == "" {
		_, err = openBackup("--from", o.from)
	}
	if err != nil {
		return err
	}
	dirs, targets, err := o.resolve(fs)
	if err != nil {
		return err
	}
	if o.Seed != nil && len(o.Seed.Members) > 1 && o.point.Revision == 0 && o.point.Time.IsZero() {
		return errors.New(`all members must be restored to the same revision: give each the same --to-revision or --to-time; "quartet backup list" shows the ranges`)
	}
	b := bar.New(messages)
	o.Progress = b.Report
	job := restore.Backup{Options: o.Options, TempDir: o.tempDir}
	var result backup.Restored
	if o.output != "" {
		dirs = []string{o.output}
		var plan *backup.Plan
		if plan, err = o.plan(ctx, messages); err == nil {
			result, err = job.ToSnapshot(ctx, plan, o.output)
		}
	} else {
		if o.members == 0 && len(o.storeDirs) < 2 {
			job.Member = o.MemberName(o.membership.Name, dirs[0])
		}
		result, err = job.ToDirs(ctx, func() (*backup.Plan, error) { return o.plan(ctx, messages) }, targets)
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
	fmt.Fprintf(out, "users and roles: as of %s; the backup holds no later change up to the restored point\n", backup.FormatTime(result.AuthTime))
	if job.Store.Bump > 0 {
		fmt.Fprintf(out, "the revision is bumped to %d\n", result.Revision+job.Store.Bump)
	}
	if job.Member != "" && job.Store.Bump > backup.BumpStep {
		fmt.Fprintf(out, "all members need this revision; --bump-revision=%d selects it\n", job.Store.Bump)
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
	o.identities = identities
	plan.Identities = identities
	printWarnings(messages, plan.Warnings)
	return plan, nil
}
