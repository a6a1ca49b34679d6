package allinone

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/etcdimport"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored"
)

// MemberDirLayout describes the data directory of one member. As in etcd, an installer can keep its own files there.
func MemberDirLayout() datadir.Layout {
	return datadir.Layout{
		Scratch: install.Scratch(),
		Subdirs: map[string]datadir.Layout{install.LogDir: consensusd.DirLayout(), install.StoreDir: stored.DirLayout()},
		Shared:  true,
		// A snapshot, the files of etcd, and those of a Raft log or a store.
		Databases: append([]string{"/*.db", "db", "*.wal", "*.snap", "*.seg", "MANIFEST"}, consensusd.DirLayout().State...),
	}
}

// installConfig describes the data directory and the place of the Raft log.
func installConfig(c etcdflags.Config, o Options) install.Config {
	layout := MemberDirLayout()
	if c.Existing { // a member that joins cannot serve an empty store
		layout.Databases = nil
	}
	return install.Config{
		FS: filesys.OS(), Layout: layout, SelfHeal: c.Consensus.SelfHeal, Joins: c.Existing, Backup: o.Backup != nil, WALDir: c.WALDir,
		Etcd: etcddir.Config{DataDir: c.DataDir, WALDir: c.EtcdWALDir(), LearnersMax: c.Consensus.LearnersMax, ElectionTimeout: c.Consensus.ElectionTimeout},
	}
}

// adviseEngine adds the member's engine to the restore command that a refusal advises.
func adviseEngine(err error, c etcdflags.Config) error {
	if c.Store.Engine == "" {
		return err
	}
	return datadir.AdviseRestore(err, "", "--engine", c.Store.Engine)
}

// followPlan records the placeholder, imports or records etcd's files, and places the Raft log.
func followPlan(ctx context.Context, plan install.Plan, c etcdflags.Config, peers *peerNetwork, log *slog.Logger) (err error) {
	err = plan.RecordPlaceholder()
	if err != nil {
		return err
	}
	if plan.Action == install.Import {
		network := etcdimport.Network{Connect: peers.connect, Listen: peers.listeners}
		err = etcdimport.Run(ctx, plan, etcdimport.Config{Engine: c.Store.Engine, ForceNewCluster: c.ForceNew, Network: network}, log)
	} else {
		err = plan.RecordEtcd(log)
	}
	if err != nil {
		return err
	}
	return install.PlaceLog(plan.Config, log)
}

// dryRun returns what a start would do. It changes nothing, and reads etcd's files if the start would import them.
func dryRun(c etcdflags.Config, o Options) (install.Action, error) {
	plan, err := install.NewPlan(installConfig(c, o))
	if plan.Action == install.Import {
		_, err = etcddir.Read(plan.Config.Etcd)
	}
	return plan.Action, adviseEngine(err, c)
}

// updatePlaceholder makes member/snap/db show start scripts whether the directory holds a log or a store, and outdates
// the copies of "member". The member needs neither, so a failure, for example on a full disk, does not stop it.
func updatePlaceholder(dataDir string, log *slog.Logger) {
	used, err := MemberDirLayout().Used(dataDir)
	if used {
		err = errors.Join(install.WritePlaceholder(filesys.OS(), dataDir), install.RenewPlaceholderID(filesys.OS(), dataDir))
	} else if err == nil {
		err = install.RemovePlaceholder(filesys.OS(), dataDir)
	}
	if err != nil {
		log.Warn("updating the placeholder member/snap/db failed; a start script that looks for this file may remove the member", "err", err)
	}
}

// renewPlaceholder outdates the copies of "member" at a stop. It leaves a directory alone that has replaced the opened one,
// such as a volume that was mounted late.
func renewPlaceholder(dataDir string, opened os.FileInfo) {
	if MemberDirLayout().CheckUnreplaced(dataDir, opened) == nil {
		_ = install.RenewPlaceholderID(filesys.OS(), dataDir) // the previous ID stays valid
	}
}

// checkDataDir reports why a member cannot start on its data directory. It accepts the directory of a
// running etcd, because operators check their configuration before they stop etcd.
func checkDataDir(c etcdflags.Config, o Options) error {
	if err := c.CheckDefaultDataDir(); err != nil {
		return err
	}
	if _, err := dryRun(c, o); !errors.Is(err, etcddir.ErrInUse) {
		return err
	}
	return nil
}

// DescribeImport returns one line about etcd's data in the data directory, or "" if a start would import nothing.
func DescribeImport(c etcdflags.Config, o Options) string {
	action, err := dryRun(c, o)
	switch {
	case errors.Is(err, etcddir.ErrInUse):
		return "etcd is running on the data directory; its files can be checked once it has stopped"
	case err == nil && action == install.Import:
		return "the data directory holds etcd's data, which the first start imports"
	}
	return ""
}
