package allinone

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored"
)

// MemberDirLayout describes the data directory of one member.
func MemberDirLayout() datadir.Layout {
	return datadir.Layout{
		Scratch: []string{"fixtures"}, // the certificates of --auto-tls and --peer-auto-tls
		Subdirs: map[string]datadir.Layout{"consensus": consensusd.DirLayout(), "store": stored.DirLayout()},
	}
}

// checkDataDir reports why a member cannot start on its data directory. It changes nothing.
func checkDataDir(c etcdflags.Config, o Options) error {
	return datadir.AdviseRestore(MemberDirLayout().Check(c.DataDir), "", "--engine", o.Engine)
}

// prepareDataDir runs before the daemons open their files.
func prepareDataDir(_ context.Context, c etcdflags.Config, _ Options, _ *peerNetwork, log *slog.Logger) error {
	if _, err := os.Stat(filepath.Join(c.DataDir, "member", "snap", "db")); err == nil {
		// Release 0.1.0 bootstrapped in directories of etcd, and clients may have written since.
		log.Warn("the data directory also holds data of etcd, which this member does not serve", "dir", filepath.Join(c.DataDir, "member"))
	}
	return nil
}

// importServices returns the services that a member offers to peers which start on etcd's data.
func importServices(etcdflags.Config) []daemon.Service { return nil }
