package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored"
)

// restoredEpoch is the epoch of every restored cluster.
const restoredEpoch = 2

// membershipFlags make a restore write the membership into the data directory.
var membershipFlags = []string{"name", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"}

// restoreOptions holds the flags that "snapshot restore" and "backup restore" share.
type restoreOptions struct {
	store         stored.RestoreConfig
	dir           string
	members       int
	markCompacted bool

	name, cluster, token, peerURLs string
}

func snapshotRestore() *cobra.Command {
	var o restoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create the data directory of a new cluster from a snapshot",
		Long: `Creates the data directory of a new cluster from a snapshot. It takes the flags of
"etcdutl snapshot restore". For "quartet member", run it once for each member with the same file.
For "quartet up", run it once with --members.

With --name or an --initial-* flag, the directory includes the membership, as with etcdutl.
Without them, the member takes the membership from the flags of its first start.

By default the revision continues one billion above the snapshot's, and all earlier revisions are
compacted. A client that watched the old cluster therefore gets an error and lists again. With
--bump-revision=0, the revisions and the history are those of the snapshot, as with etcdutl.

Users, roles and permissions are restored. Anyone who has the file can create tokens for the new
cluster, until auth is disabled and enabled again.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.store.File = args[0]
			return o.run(cmd.Context(), cmd.Flags(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	o.addFlags(cmd.Flags())
	addUnchecked(cmd, &o.store.Unchecked)
	return cmd
}

func (o *restoreOptions) addFlags(fs *pflag.FlagSet) {
	o.store = stored.RestoreConfig{Engine: stored.EngineBadger, Epoch: restoredEpoch, Bump: backup.BumpStep}
	fs.StringVar(&o.dir, "data-dir", "quartet-data", "data directory to create; with --name, the default is <name>.etcd")
	fs.IntVar(&o.members, "members", 0, `number of member directories to create for "quartet up"; 0 creates the directory of one member`)
	fs.StringVar(&o.store.Engine, "engine", o.store.Engine, "storage engine that the members will be started with: badger or pebble")
	fs.Int64Var(&o.store.Bump, "bump-revision", o.store.Bump, "amount to add to the snapshot's revision; 0 keeps the revision and the history")
	fs.BoolVar(&o.markCompacted, "mark-compacted", false, "accepted for etcdutl's scripts; a bumped revision is always marked as compacted")
	fs.StringVar(&o.name, "name", "default", "name of this member")
	fs.StringVar(&o.cluster, "initial-cluster", "", "name=URL of every member, separated by commas; the default is this member alone")
	fs.StringVar(&o.token, "initial-cluster-token", "etcd-cluster", "token from which the cluster ID and the member IDs are derived")
	fs.StringVar(&o.peerURLs, "initial-advertise-peer-urls", "http://localhost:2380", "peer URLs of this member, separated by commas")
	fs.String("wal-dir", "", "accepted for etcdutl's scripts; the Raft log is always in the data directory")
	fs.Uint64("initial-memory-map-size", 0, "accepted for etcdutl's scripts; it has no effect")
}

func (o *restoreOptions) run(ctx context.Context, fs *pflag.FlagSet, out, progress io.Writer) error {
	dirs, seed, err := o.resolve(fs)
	if err != nil {
		return err
	}
	err = fillDataDirs(ctx, dirs, func(work []string) error {
		for _, dir := range work {
			if err := restoreMember(o.store, dir, seed, bar.New(progress)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		fmt.Fprintln(out, "restored", dir)
	}
	if !fs.Changed("bump-revision") {
		fmt.Fprintf(progress, "warning: if this cluster was already restored after the snapshot was taken, watchers can miss changes; "+
			"restore again with a --bump-revision that is %d higher for each such restore\n", backup.BumpStep)
	}
	return nil
}

// resolve validates the flags, and returns the directories to create and their membership, which may be nil.
func (o *restoreOptions) resolve(fs *pflag.FlagSet) (dirs []string, seed *consensusd.Seed, err error) {
	if datadir.IsPlaceholder(o.store.File) {
		return nil, nil, fmt.Errorf(`%s is a placeholder for start scripts and holds no data; restore a file from "quartet snapshot save"`, o.store.File)
	}
	if o.store.Bump < 0 {
		return nil, nil, fmt.Errorf("--bump-revision=%d: must not be negative", o.store.Bump)
	}
	if o.markCompacted && o.store.Bump == 0 {
		return nil, nil, errors.New("--mark-compacted requires a --bump-revision above 0")
	}
	if slices.ContainsFunc(membershipFlags, fs.Changed) {
		if o.members > 0 {
			return nil, nil, errors.New(`--members creates the directories of "quartet up", which takes no --name and no --initial-* flag`)
		}
		if seed, err = o.seed(); err != nil {
			return nil, nil, err
		}
	}
	if o.dir == "" || fs.Changed("name") && !fs.Changed("data-dir") {
		o.dir = o.name + ".etcd"
	}
	dirs = []string{o.dir}
	if o.members > 0 {
		dirs = nil
		for i := 1; i <= o.members; i++ {
			dirs = append(dirs, filepath.Join(o.dir, fmt.Sprintf("m%d", i)))
		}
	}
	return dirs, seed, nil
}

// seed validates the membership flags and derives the IDs, both with etcd's own code.
func (o *restoreOptions) seed() (*consensusd.Seed, error) {
	peerURLs, err := types.NewURLs(strings.Split(o.peerURLs, ","))
	if err != nil {
		return nil, fmt.Errorf("--initial-advertise-peer-urls: %w", err)
	}
	urls, err := types.NewURLsMap(cmp.Or(o.cluster, types.URLsMap{o.name: peerURLs}.String()))
	if err != nil {
		return nil, fmt.Errorf("--initial-cluster: %w", err)
	}
	server := config.ServerConfig{Logger: zap.NewNop(), Name: o.name, PeerURLs: peerURLs, InitialPeerURLsMap: urls}
	if err := server.VerifyBootstrap(); err != nil {
		return nil, err
	}
	cluster, err := membership.NewClusterFromURLsMap(zap.NewNop(), o.token, urls)
	if err != nil {
		return nil, fmt.Errorf("--initial-cluster: %w", err)
	}
	seed := &consensusd.Seed{Cluster: uint64(cluster.ID()), Member: uint64(cluster.MemberByName(o.name).ID), Epoch: restoredEpoch}
	for _, m := range cluster.Members() {
		seed.Members = append(seed.Members, consensusd.SeedMember{ID: uint64(m.ID), Name: m.Name, PeerURLs: m.PeerURLs})
	}
	return seed, nil
}

// restoreMember writes the store and the consensus directory of one member into dir.
func restoreMember(c stored.RestoreConfig, dir string, seed *consensusd.Seed, b *bar.Bar) error {
	defer b.Clear()
	log := daemon.NewLog("warn")
	c.DataDir = filepath.Join(dir, "store")
	info, err := stored.RestoreWithInfo(c, log, b.Report)
	if err != nil {
		return err
	}
	return createConsensus(dir, seed, info.SeedID(), log)
}

// createConsensus creates the consensus directory for the restored store with the given seed ID. If seed is
// nil, the membership is unknown, and the first start creates the log.
func createConsensus(dir string, seed *consensusd.Seed, id uint64, log *slog.Logger) error {
	dir = filepath.Join(dir, "consensus")
	if seed != nil {
		identified := *seed
		identified.ID = id
		return consensusd.CreateLog(dir, identified, log)
	}
	if err := consensusd.SetSeedID(dir, id); err != nil {
		return err
	}
	return consensusd.SetEpoch(dir, restoredEpoch)
}
