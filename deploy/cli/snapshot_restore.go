package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/internal/restore"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// defaultRestoreDir is also the default directory of "quartet up".
const defaultRestoreDir = "quartet-data"

// membershipFlags make a restore write the membership into the data directory.
var membershipFlags = []string{"name", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"}

// restoreOptions holds the flags that "snapshot restore" and "backup restore" share.
type restoreOptions struct {
	restore.Options
	membership    restore.Membership
	dir           string
	members       int
	storeDirs     []string
	logDirs       []string
	markCompacted bool
}

func snapshotRestore() *cobra.Command {
	var o restoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create the data directory of a new cluster from a snapshot",
		Long: `Creates the data directory of a new cluster from a snapshot. It takes the flags of
"etcdutl snapshot restore". For "quartet member", run it on each member with the same file and the same
--bump-revision. For "quartet up", run it once with --members. For separate daemons, name the
directories of one or all members with --store-dir and --consensus-dir. The FILE - is standard input.

With --name or an --initial-* flag, the directory includes the membership, as with etcdutl.
Without them, the member takes the membership from the flags of its first start.

By default the revision continues one billion above the snapshot's, and all earlier revisions are
compacted. A client that watched the old cluster therefore gets an error and lists again. With
--replace, it continues above the replaced data too. With --bump-revision=0, the revisions and the
history are those of the snapshot, as with etcdutl.

Users, roles and permissions are restored. The new cluster signs its tokens with a new key.

If the command fails, no server starts on a directory without data until you run the command again,
or move the directory's entry restore.unfinished away.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var input io.Reader
			o.Store.File = args[0]
			if args[0] == "-" {
				input = cmd.InOrStdin()
			}
			return o.run(cmd.Context(), cmd.Flags(), input, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	o.addFlags(cmd.Flags())
	addUnchecked(cmd, &o.Store.Unchecked)
	return cmd
}

func (o *restoreOptions) addFlags(fs *pflag.FlagSet) {
	o.Options = restore.DefaultOptions()
	fs.StringVar(&o.dir, "data-dir", defaultRestoreDir, "data directory to create; with --name, the default is <name>.etcd")
	fs.IntVar(&o.members, "members", 0, `number of member directories to create for "quartet up"; 0 creates the directory of one member`)
	fs.StringArrayVar(&o.storeDirs, "store-dir", nil, "data directory of a separate stored to fill, in place of --data-dir; can be repeated")
	fs.StringArrayVar(&o.logDirs, "consensus-dir", nil, "data directory of a separate consensusd to fill, in place of --data-dir; can be repeated")
	fs.BoolVar(&o.Replace, "replace", false, "move the data in each --store-dir and --consensus-dir to its subdirectory restore.replaced-*")
	fs.StringVar(&o.Store.Engine, "engine", o.Store.Engine, "storage engine that the members will be started with, such as badger or pebble")
	settings.Caseless.Mark(fs, "engine")
	settings.Overridable.Mark(fs, "engine")
	fs.Int64Var(&o.Store.Bump, "bump-revision", o.Store.Bump, "amount to add to the snapshot's revision; 0 keeps the revision and the history")
	fs.BoolVar(&o.markCompacted, "mark-compacted", false, "accepted for etcdutl's scripts; a bumped revision is always marked as compacted")
	fs.StringVar(&o.membership.Name, "name", "default", "name of this member")
	fs.StringVar(&o.membership.Cluster, "initial-cluster", "", "name=URL of every member, separated by commas; the default is this member alone")
	fs.StringVar(&o.membership.Token, "initial-cluster-token", "etcd-cluster", "token from which the cluster ID and the member IDs are derived")
	fs.StringVar(&o.membership.PeerURLs, "initial-advertise-peer-urls", "http://localhost:2380", "peer URLs of this member, separated by commas")
	fs.String("wal-dir", "", "accepted for etcdutl's scripts; the first start with --wal-dir moves the Raft log there")
	budget.SizeVar(fs, new(int64), "initial-memory-map-size", "accepted for etcdutl's scripts; it has no effect")
}

func (o *restoreOptions) run(ctx context.Context, fs *pflag.FlagSet, input io.Reader, out, progress io.Writer) error {
	dirs, targets, err := o.resolve(fs)
	if err != nil {
		return err
	}
	b := bar.New(progress)
	o.Progress = b.Report
	revisions, err := o.Snapshot(ctx, input, targets)
	b.Clear()
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		fmt.Fprintln(out, "restored", dir)
	}
	if !o.BumpGiven && revisions.Bump > backup.BumpStep {
		fmt.Fprintf(out, "the revision is bumped to %d, above the replaced data; all members need --bump-revision=%d\n", revisions.Restored, revisions.Bump)
	}
	switch {
	case revisions.Replaced > revisions.Restored:
		fmt.Fprintf(progress, "warning: the replaced data reached revision %d, so its watchers can miss changes; restore again with --bump-revision=%d\n",
			revisions.Replaced, backup.BumpAbove(revisions.Restored-revisions.Bump, revisions.Replaced))
	case revisions.Replaced == 0 && !o.BumpGiven:
		fmt.Fprintf(progress, "warning: the previous data is not at hand. If this cluster was already restored after the snapshot was taken, "+
			"watchers can miss changes; restore again with a --bump-revision that is %d higher for each such restore\n", backup.BumpStep)
		fmt.Fprintf(progress, "warning: this restore used --bump-revision=%d; if you restore members separately, give all the highest bump\n", revisions.Bump)
	}
	return nil
}

// resolve reserves the directories, validates the flags, and completes the options. It returns the directories that the
// user has named, and their targets.
func (o *restoreOptions) resolve(fs *pflag.FlagSet) (dirs []string, targets []install.Target, err error) {
	err = o.validate(fs)
	if err != nil {
		return nil, nil, err
	}
	dirs, targets = o.targets(fs)
	if !fs.Changed("output") {
		err = install.Reserve(filesys.OS(), install.Restore, allinone.MemberDirLayout(), targets...)
	}
	if err == nil && o.members > 0 {
		_ = os.Remove(install.Restore.In(o.dir)) // a failed command may have left this empty directory; see reserveAfterFailure
	}
	o.BumpGiven = fs.Changed("bump-revision")
	switch {
	case err != nil:
	case datadir.IsPlaceholder(o.Store.File):
		err = fmt.Errorf(`%s is a placeholder for start scripts and holds no data; restore a file from "quartet snapshot save"`, o.Store.File)
	case o.Store.Bump < 0:
		err = fmt.Errorf("--bump-revision=%d: must not be negative", o.Store.Bump)
	case o.markCompacted && o.Store.Bump == 0:
		err = errors.New("--mark-compacted requires a --bump-revision above 0")
	case slices.ContainsFunc(membershipFlags, fs.Changed):
		o.Seed, err = o.membership.Seed()
	}
	return dirs, targets, err
}

// targets returns the directories that the user has named, and their targets.
func (o *restoreOptions) targets(fs *pflag.FlagSet) (dirs []string, targets []install.Target) {
	targets = daemonTargets(o.storeDirs, o.logDirs)
	if len(targets) > 0 {
		return slices.Concat(o.storeDirs, o.logDirs), targets
	}
	if o.dir == "" || (fs.Changed("name") && !fs.Changed("data-dir")) {
		o.dir = o.membership.Name + ".etcd"
	}
	if o.members <= 0 {
		dirs = []string{o.dir}
	}
	for i := 1; i <= o.members; i++ {
		dirs = append(dirs, filepath.Join(o.dir, fmt.Sprintf("m%d", i)))
	}
	for _, dir := range dirs {
		targets = append(targets, install.Targets(dir)...)
	}
	return dirs, targets
}

// daemonTargets returns the targets for the directories of separate daemons.
func daemonTargets(storeDirs, logDirs []string) (targets []install.Target) {
	for _, dir := range storeDirs {
		targets = append(targets, install.Target{Dir: dir, Part: install.StoreDir})
	}
	for _, dir := range logDirs {
		targets = append(targets, install.Target{Dir: dir, Part: install.LogDir})
	}
	return targets
}

// validate checks the flags that select the directories, and that no flag has taken the next flag as its value.
func (o *restoreOptions) validate(fs *pflag.FlagSet) (err error) {
	fs.Visit(func(f *pflag.Flag) {
		if strings.HasPrefix(strings.TrimPrefix(f.Value.String(), "["), "--") { // a list begins with a bracket
			err = fmt.Errorf("--%s needs a value, but another flag follows it", f.Name)
		}
	})
	daemonDirs := slices.Concat(o.storeDirs, o.logDirs)
	hasMembership := slices.ContainsFunc(membershipFlags, fs.Changed)
	switch {
	case err != nil:
		return err
	case o.dir == "" && !fs.Changed("name"): // with a name, etcd and its tools agree on a default
		return errors.New("--data-dir is empty: specify a directory")
	case o.members < 0 || o.members > membersMax:
		return fmt.Errorf(`--members=%d: "quartet up" runs 1 to %d members`, o.members, membersMax)
	case hasMembership && o.members > 0:
		return errors.New(`--members creates the directories of "quartet up", which takes no --name and no --initial-* flag`)
	case len(daemonDirs) > 0 && (hasMembership || fs.Changed("members") || fs.Changed("data-dir")):
		return errors.New("--store-dir and --consensus-dir take no --data-dir, --members, --name or --initial-* flag; the daemons' flags give the membership")
	case slices.Contains(daemonDirs, ""):
		return errors.New("--store-dir or --consensus-dir is empty: specify a directory")
	case len(o.storeDirs) != len(o.logDirs):
		// A restored store and an older log would refuse each other.
		return errors.New("a member's store and log must be restored together: specify one --consensus-dir for each --store-dir; " +
			"if they belong on different machines, move one directory afterwards")
	case o.Replace && len(daemonDirs) == 0:
		return errors.New("--replace requires --store-dir or --consensus-dir; move a member's data directory away instead")
	}
	for _, variable := range []string{"QUARTET_STORED_DATA_DIR", "QUARTET_CONSENSUSD_DATA_DIR"} {
		dir := os.Getenv(variable)
		if dir != "" && filepath.Clean(dir) == filepath.Clean(o.dir) {
			return fmt.Errorf("--data-dir=%s is the directory of one daemon ($%s), not of a member; use --store-dir and --consensus-dir, "+
				"or in Compose the service quartet-restore", o.dir, variable)
		}
	}
	return checkDisjoint(daemonDirs)
}

// checkDisjoint returns an error if a directory is named twice, or lies inside another.
func checkDisjoint(dirs []string) error {
	var paths []string
	for _, dir := range dirs {
		path, err := filepath.Abs(dir)
		if err != nil {
			return err
		}
		path += string(filepath.Separator)
		for i, other := range paths {
			if strings.HasPrefix(path, other) || strings.HasPrefix(other, path) {
				return fmt.Errorf("%s and %s overlap: each daemon needs its own directory", dirs[i], dir)
			}
		}
		paths = append(paths, path)
	}
	return nil
}
