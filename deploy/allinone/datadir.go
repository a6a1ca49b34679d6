package allinone

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/etcdimport"
	"github.com/quartet-kv/quartet/deploy/internal/logoutput"
	"github.com/quartet-kv/quartet/deploy/internal/staging"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored"
)

// MemberDirLayout describes the data directory of one member.
func MemberDirLayout() datadir.Layout {
	return datadir.Layout{
		// The fixtures are the certificates of --auto-tls and --peer-auto-tls. The start scripts of Bitnami's
		// etcd chart write the last three files before they start a member.
		Scratch: []string{
			"fixtures", etcdimport.Entries, restoreStaging, restoreCommitted, restoreReplaced + "*", forcedMarker + "*",
			"new_member_envs", "member_id", "member_removal.log",
		},
		Subdirs: map[string]datadir.Layout{"consensus": consensusd.DirLayout(), "store": stored.DirLayout()},
	}
}

// planStart inspects the data directory and changes nothing.
func planStart(c etcdflags.Config, o Options) (*etcdimport.Plan, error) {
	if err := datadir.CheckFinished(c.DataDir); err != nil {
		return nil, err
	}
	if _, err := os.Lstat(RestoreDir(c.DataDir)); err == nil && o.Backup == nil && !c.HasData() {
		return nil, fmt.Errorf("%s is an unfinished restore: start with --restore-from, or move it away to start empty", RestoreDir(c.DataDir))
	}
	layout := MemberDirLayout()
	layout.Scratch = append(layout.Scratch, c.Logs.Outputs.EntriesIn(c.DataDir)...)
	if o.AuditLogFile != "" {
		layout.Scratch = append(layout.Scratch, logoutput.Outputs{Files: []string{o.AuditLogFile + "*"}}.EntriesIn(c.DataDir)...)
	}
	if wal := filepath.Clean(c.WALDir); filepath.Dir(wal) == filepath.Clean(c.DataDir) {
		layout.Scratch = append(layout.Scratch, filepath.Base(wal))
	}
	return etcdimport.NewPlan(etcdimport.Config{
		Etcd:         etcddir.Config{DataDir: c.DataDir, WALDir: c.EtcdWALDir(), LearnersMax: c.LearnersMax, ElectionTimeout: c.Election},
		ConsensusDir: c.ConsensusDir(), StoreDir: filepath.Join(c.DataDir, "store"), Layout: layout,
		Engine: o.Engine, ForceNewCluster: c.ForceNew, SelfHeal: o.SelfHeal,
	})
}

// updatePlaceholder makes member/snap/db show start scripts whether the directory holds a log or a store. The member
// does not need the file, so a failure, for example on a full disk, does not stop it.
func updatePlaceholder(dataDir string, log *slog.Logger) {
	used, err := MemberDirLayout().Used(dataDir)
	if used {
		err = staging.WritePlaceholder(dataDir)
	} else if err == nil {
		err = staging.RemovePlaceholder(dataDir)
	}
	if err != nil {
		log.Warn("updating the placeholder member/snap/db failed; a start script that looks for this file may remove the member", "err", err)
	}
}

// checkDataDir reports why a member cannot start on its data directory. It accepts the directory of a
// running etcd, because operators check their configuration before they stop etcd.
func checkDataDir(c etcdflags.Config, o Options) error {
	if _, err := planStart(c, o); !errors.Is(err, etcddir.ErrInUse) {
		return err
	}
	return nil
}

// DescribeImport returns one line about etcd's data in the data directory, or "" if a start would import nothing.
func DescribeImport(c etcdflags.Config, o Options) string {
	plan, err := planStart(c, o)
	switch {
	case errors.Is(err, etcddir.ErrInUse):
		return "etcd is running on the data directory; its files can be checked once it has stopped"
	case err == nil && plan.Imports():
		return "the data directory holds etcd's data, which the first start imports"
	}
	return ""
}
