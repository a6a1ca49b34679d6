package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/undo"
	"github.com/quartet-kv/quartet/stored"
)

var (
	// undoFlags select the undo of a prefix.
	undoFlags = []string{"into", "prefix", "dry-run", "cacert", "cert", "key", "user"}
	// undoSharedFlags are the other flags of "backup restore" that apply to an undo.
	undoSharedFlags = []string{"from", "to-revision", "to-time", "chain", "accept-earlier", "temp-dir", "identity-file"}
)

// undoOptions holds the values of undoFlags.
type undoOptions struct {
	prefix string
	into   []string
	dryRun bool
	client *clientFlags
}

func (o *undoOptions) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.prefix, "prefix", "", "key prefix to restore in the cluster of --into")
	fs.StringSliceVar(&o.into, "into", nil, "comma-separated client addresses of the running cluster in which --prefix is restored")
	fs.BoolVar(&o.dryRun, "dry-run", false, "with --into, list the difference and change nothing")
	o.client = addClientFlags(pflag.NewFlagSet("", pflag.ContinueOnError))
	o.client.fs.VisitAll(func(f *pflag.Flag) {
		if f.Name != "endpoints" {
			fs.AddFlag(f)
		}
	})
}

func (o *undoOptions) validate(fs *pflag.FlagSet) (err error) {
	switch {
	case !fs.Changed("into"):
		return fmt.Errorf("--%s requires --into", undoFlags[slices.IndexFunc(undoFlags, fs.Changed)])
	case len(o.into) == 0 || slices.Contains(o.into, ""):
		return errors.New("--into has an empty address: specify the client addresses of the cluster")
	case o.prefix == "":
		return errors.New("--into requires a --prefix that is not empty")
	case !fs.Changed("to-revision") && !fs.Changed("to-time"):
		return errors.New("--into requires --to-revision or --to-time")
	}
	fs.Visit(func(f *pflag.Flag) {
		if !slices.Contains(undoFlags, f.Name) && !slices.Contains(undoSharedFlags, f.Name) {
			err = fmt.Errorf("--into writes to a running cluster and takes no --%s", f.Name)
		}
	})
	return err
}

func (o *undoOptions) connect() (*clientv3.Client, error) {
	o.client.endpoints = o.into
	o.client.fs.Lookup("endpoints").Changed = true // $QUARTET_ENDPOINTS must not replace --into
	c, err := o.client.config()
	if err != nil {
		return nil, err
	}
	c.MaxCallSendMsgSize, c.MaxCallRecvMsgSize = undo.ResponseBytesMax, undo.ResponseBytesMax
	return clientv3.New(c)
}

// runUndo restores the backup into a temporary store, and makes the cluster's prefix equal to that store's.
func (o *backupRestoreOptions) runUndo(ctx context.Context, fs *pflag.FlagSet, out, messages io.Writer) (err error) {
	if err := cmp.Or(o.undo.validate(fs), o.validate(fs)); err != nil {
		return err
	}
	temp, cleanup, err := undo.TempDir(cmp.Or(o.tempDir, os.TempDir()))
	if err != nil {
		return fmt.Errorf("--temp-dir: %w", err)
	}
	defer func() { err = errors.Join(err, cleanup()) }()
	client, err := o.undo.connect()
	if err != nil {
		return withUndoRemedy(err)
	}
	defer client.Close()
	u, err := undo.Begin(ctx, client, o.undo.prefix, out)
	if err != nil {
		return withUndoRemedy(err)
	}
	defer u.Close()
	store, result, err := o.loadPoint(ctx, temp, messages)
	if err != nil {
		return withBackupRemedy(err)
	}
	defer store.Close()
	fmt.Fprintf(out, "chain: %s\nrevision to restore: %d of %s\nrevision before the undo: %d\n",
		result.Chain, result.Revision, backup.FormatTime(result.Time), u.Before)
	n, err := u.Plan(ctx, store.Each, temp)
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", withUndoRemedy(err))
	}
	fmt.Fprintf(out, "%d to create, %d to update, %d to delete, %d equal, %d skipped\n", n.Create, n.Update, n.Delete, n.Equal, n.Skip)
	if n == (undo.Counts{}) {
		fmt.Fprintln(messages, "warning: neither the backup nor the cluster has a key with this prefix")
	}
	if chain, err := o.awaitBackup(ctx, u); err != nil {
		fmt.Fprintf(messages, "warning: the backup cannot revert this undo: %v; "+
			"the cluster keeps the previous values at revision %d until its next compaction\n", err, u.Before)
	} else {
		fmt.Fprintf(out, "--chain=%d --to-revision=%d reverts this undo\n", chain, u.Before)
	}
	if o.undo.dryRun {
		fmt.Fprintln(out, "dry run: nothing was changed")
		return u.ListFailures()
	}
	if err := u.Apply(ctx, store.Each); err != nil {
		return fmt.Errorf("the undo that began at revision %d is incomplete: %w", u.Before, withUndoRemedy(err))
	}
	fmt.Fprintf(out, "restored %q to revision %d; keys skipped because their lease is gone: %d\n", o.undo.prefix, result.Revision, u.Skipped)
	return nil
}

// awaitBackup returns the chain that holds the state before the undo.
func (o *backupRestoreOptions) awaitBackup(ctx context.Context, u *undo.Undo) (int, error) {
	target, err := openBackup("--from", o.from)
	if err != nil {
		return 0, err
	}
	return backup.AwaitRevision(ctx, target, u.Cluster, u.Before)
}

// loadPoint restores the point into an unfinished store in dir, and prints the warnings. The caller closes the store.
func (o *backupRestoreOptions) loadPoint(ctx context.Context, dir string, messages io.Writer) (store *stored.Import, result backup.Restored, err error) {
	plan, err := o.plan(ctx, messages)
	if err != nil {
		return nil, result, err
	}
	b := bar.New(messages)
	o.Progress, o.Store.Bump = b.Report, 0
	store, result, err = o.Load(ctx, plan, filepath.Join(dir, "store"), dir)
	b.Clear()
	if err != nil {
		return nil, result, err
	}
	printWarnings(messages, result.Warnings)
	if result.Earlier != nil {
		fmt.Fprintf(messages, "warning: %v; revision %d is used in place of %s\n", result.Earlier, result.Revision, o.point)
	}
	return store, result, nil
}

// withUndoRemedy adds the next step to the error of a call to the cluster of --into.
func withUndoRemedy(err error) error {
	if errors.Is(err, rpctypes.ErrNoSpace) {
		return fmt.Errorf("%w: free space or raise the quota, and run the command again when the NOSPACE alarm is cleared", err)
	}
	return withRemedy(err)
}
