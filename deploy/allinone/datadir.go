package allinone

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/etcdimport"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/internal/logoutput"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/services/filesys"
	"github.com/quartet-kv/quartet/stored"
)

// MemberDirLayout describes the data directory of one member.
func MemberDirLayout() datadir.Layout {
	return datadir.Layout{
		// The fixtures are the certificates of --auto-tls and --peer-auto-tls. The start scripts of Bitnami's
		// etcd chart write the last three files before they start a member.
		Scratch: append(install.Scratch(), "fixtures", forcedMarker+"*", "new_member_envs", "member_id", "member_removal.log"),
		Subdirs: map[string]datadir.Layout{"consensus": consensusd.DirLayout(), "store": stored.DirLayout()},
	}
}

// installConfig describes the data directory, including the files that flags place in it.
func installConfig(c etcdflags.Config, o Options) install.Config {
	layout := MemberDirLayout()
	layout.Scratch = append(layout.Scratch, c.Logs.Outputs.EntriesIn(c.DataDir)...)
	if o.AuditLogFile != "" {
		layout.Scratch = append(layout.Scratch, logoutput.Outputs{Files: []string{o.AuditLogFile + "*"}}.EntriesIn(c.DataDir)...)
	}
	if wal := filepath.Clean(c.WALDir); filepath.Dir(wal) == filepath.Clean(c.DataDir) {
		layout.Scratch = append(layout.Scratch, filepath.Base(wal))
	}
	return install.Config{
		FS: filesys.OS(), Layout: layout, SelfHeal: o.SelfHeal, Backup: o.Backup != nil,
		Etcd: etcddir.Config{DataDir: c.DataDir, WALDir: c.EtcdWALDir(), LearnersMax: c.LearnersMax, ElectionTimeout: c.Election},
	}
}

// adviseEngine adds the member's engine to the restore command that a refusal advises.
func adviseEngine(err error, o Options) error {
	if o.Engine == "" {
		return err
	}
	return datadir.AdviseRestore(err, "", "--engine", o.Engine)
}

// followPlan imports etcd's files, or records them if the member does not use them.
func followPlan(ctx context.Context, plan install.Plan, c etcdflags.Config, o Options, peers *peerNetwork, log *slog.Logger) error {
	if plan.Action != install.Import {
		return plan.RecordEtcd(log)
	}
	network := etcdimport.Network{Connect: peers.connect, Listen: peers.listeners}
	return etcdimport.Run(ctx, plan, etcdimport.Config{Engine: o.Engine, ForceNewCluster: c.ForceNew, Network: network}, log)
}

// dryRun returns what a start would do. It changes nothing, and reads etcd's files if the start would import them.
func dryRun(c etcdflags.Config, o Options) (install.Action, error) {
	plan, err := install.NewPlan(installConfig(c, o))
	if plan.Action == install.Import {
		_, err = etcddir.Read(plan.Config.Etcd)
	}
	return plan.Action, adviseEngine(err, o)
}

// updatePlaceholder makes member/snap/db show start scripts whether the directory holds a log or a store. The member
// does not need the file, so a failure, for example on a full disk, does not stop it.
func updatePlaceholder(dataDir string, log *slog.Logger) {
	used, err := MemberDirLayout().Used(dataDir)
	if used {
		err = install.WritePlaceholder(filesys.OS(), dataDir)
	} else if err == nil {
		err = install.RemovePlaceholder(filesys.OS(), dataDir)
	}
	if err != nil {
		log.Warn("updating the placeholder member/snap/db failed; a start script that looks for this file may remove the member", "err", err)
	}
}

// checkDataDir reports why a member cannot start on its data directory. It accepts the directory of a
// running etcd, because operators check their configuration before they stop etcd.
func checkDataDir(c etcdflags.Config, o Options) error {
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
