package cli

import (
	"bytes"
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

	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/keysync"
	"github.com/quartet-kv/quartet/stored/offline"
)

const remedyNoRevert = `check --into and --from, and that "quartet backup run" is running; ` +
	`to write to this cluster anyway, run "quartet snapshot save" first, and add --force`

var (
	// undoFlags select the undo of a prefix.
	undoFlags = []string{"into", "prefix", "dry-run", "force", "cacert", "cert", "key", "user"}
	// undoSharedFlags are the other flags of "backup restore" that apply to an undo.
	undoSharedFlags = []string{"from", "to-revision", "to-time", "chain", "accept-earlier", "temp-dir", "identity-file"}
)

// undoOptions holds the values of undoFlags.
type undoOptions struct {
	prefix string
	into   []string
	dryRun bool
	force  bool
	client *clientFlags
}

func (o *undoOptions) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.prefix, "prefix", "", "key prefix to restore in the cluster of --into")
	fs.StringSliceVar(&o.into, "into", nil, "comma-separated client addresses of the running cluster in which --prefix is restored")
	fs.BoolVar(&o.dryRun, "dry-run", false, "with --into, list the difference and change nothing")
	fs.BoolVar(&o.force, "force", false, "with --into, write even if the cluster is not the backup's, or if the backup cannot revert the undo")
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
	c.MaxCallSendMsgSize, c.MaxCallRecvMsgSize = keysync.ResponseBytesMax, keysync.ResponseBytesMax
	return clientv3.New(c)
}

// runUndo restores the backup into a temporary store, and makes the cluster's prefix equal to that store's. Without
// --force, it writes only if the backup holds the state that the undo replaces.
func (o *backupRestoreOptions) runUndo(ctx context.Context, fs *pflag.FlagSet, out, messages io.Writer) (err error) {
	if err := cmp.Or(o.undo.validate(fs), o.validate(fs)); err != nil {
		return err
	}
	temp, cleanup, err := keysync.TempDir(cmp.Or(o.tempDir, os.TempDir()))
	if err != nil {
		return fmt.Errorf("--temp-dir: %w", err)
	}
	defer func() { err = errors.Join(err, cleanup()) }()
	client, err := o.undo.connect()
	if err != nil {
		return withUndoRemedy(err)
	}
	defer client.Close()
	u, err := keysync.BeginUndo(ctx, client, o.undo.prefix, out)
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
	if n == (keysync.Counts{}) {
		fmt.Fprintln(messages, "warning: neither the backup nor the cluster has a key with this prefix")
	}
	switch chain, err := o.awaitBackup(ctx, client, u, result); {
	case err == nil:
		fmt.Fprintf(out, "--chain=%d --to-revision=%d reverts this undo\n", chain, u.Before)
	case o.undo.force:
		fmt.Fprintf(messages, "warning: the backup cannot revert this undo: %v; "+
			"the cluster keeps the previous values at revision %d until its next compaction\n", err, u.Before)
	case o.undo.dryRun:
		fmt.Fprintf(messages, "warning: the backup cannot revert this undo: %v; %s\n", err, remedyNoRevert)
	default:
		return fmt.Errorf("nothing was changed, because the backup cannot revert this undo: %w; %s", err, remedyNoRevert)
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

// awaitBackup returns the chain that holds the cluster's state before the undo. Clusters with equal flags have equal IDs,
// so it also checks the cluster's revision, and that the backup has the newest versions that the undo replaces.
func (o *backupRestoreOptions) awaitBackup(ctx context.Context, client *clientv3.Client, u *keysync.Undo, point backup.Restored) (int, error) {
	target, err := openBackup("--from", o.from)
	if err != nil {
		return 0, err
	}
	newest, err := backup.AwaitRevision(ctx, target, u.Cluster, u.Before)
	if err != nil {
		return 0, err
	}
	newest.Identities = o.identities
	get := func(key string) (*clientv3.GetResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, askMax)
		defer cancel()
		return client.Get(ctx, key)
	}
	first, last := newest.Revisions()
	now, err := get(o.undo.prefix)
	if err != nil {
		return 0, withRemedy(err)
	}
	if now.Header.Revision < last {
		return 0, fmt.Errorf("the backup is of another cluster: it has revision %d, and the cluster is at revision %d", last, now.Header.Revision)
	}
	for _, kv := range u.Replaced {
		foreign := fmt.Errorf("the backup is of another cluster: it lacks the cluster's key %q of revision %d", kv.Key, kv.ModRevision)
		if kv.ModRevision <= point.Revision && point.Chain == newest.Chain() {
			return 0, foreign // the backup's cluster had this version at the point, so it would need no undo
		}
		if kv.ModRevision <= first {
			continue // the version is only in a base that was not read
		}
		saved, err := newest.Put(ctx, kv.Key, kv.ModRevision)
		if err != nil {
			return 0, err
		}
		live, err := get(string(kv.Key))
		if err != nil {
			return 0, withRemedy(err)
		}
		unchanged := len(live.Kvs) > 0 && live.Kvs[0].ModRevision == kv.ModRevision
		if saved == nil || unchanged && !bytes.Equal(saved.Value, live.Kvs[0].Value) {
			return 0, foreign
		}
	}
	return newest.ChainNumber(), nil
}

// loadPoint restores the point into an unfinished store in dir, and prints the warnings. The caller closes the store.
func (o *backupRestoreOptions) loadPoint(ctx context.Context, dir string, messages io.Writer) (store *offline.Import, result backup.Restored, err error) {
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
