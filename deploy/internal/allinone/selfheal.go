package allinone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/offline"
)

// forcedMarker is the file that shows that the previous start had --force-new-cluster and --self-heal.
const forcedMarker = "force-new-cluster.done"

// forceNewCluster carries out --force-new-cluster. With SelfHeal, only the first of consecutive starts with the
// flag does so. The other members rejoin by themselves, so a flag that was left on would split the cluster.
func (m *member) forceNewCluster() error {
	marker := filepath.Join(m.DataDir, forcedMarker)
	if !m.ForceNew {
		return os.RemoveAll(marker)
	}
	if _, err := os.Lstat(marker); err == nil && m.Consensus.SelfHeal {
		m.log.Warn("--force-new-cluster is ignored because the previous start had it too; remove the flag, or remove the file to force a new cluster again", "file", marker)
		return nil
	}
	if consensusd.Begun(m.ConsensusDir()) { // as in etcd, the flag has no effect without a log
		r, err := ForceNewCluster(m.ConsensusDir(), m.config().Store.DataDir, m.log)
		if err != nil {
			return err
		}
		m.log.Warn("this member now forms a single-member cluster; remove --force-new-cluster before the next start", "epoch", r.Epoch, "removed", len(r.Removed))
	}
	return m.markForced()
}

// BeforeNewLog implements consensusd.Owner. The marker is lost with the data directory, so it is written again.
func (m *member) BeforeNewLog() error { return m.markForced() }

// markForced records that this start has --force-new-cluster.
func (m *member) markForced() error {
	if !m.ForceNew || !m.Consensus.SelfHeal {
		return nil
	}
	if err := os.MkdirAll(m.DataDir, 0o700); err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(m.DataDir, forcedMarker), nil, 0o600)
}

// ForceNewCluster turns a stopped member into a single-member cluster, unless its data is incomplete. storeDir is empty
// if the member's store cannot be checked.
func ForceNewCluster(consensusDir, storeDir string, log *slog.Logger) (r consensusd.Recovered, err error) {
	if storeDir == "" {
		log.Warn("the member's store is not checked; if it is empty, corrupt or being copied, the new cluster may serve nothing")
		return consensusd.ForceNewCluster(consensusDir, nil, log)
	}
	switch store, err := offline.Position(storeDir, log); {
	case errors.Is(err, engine.ErrCorrupt):
		return r, fmt.Errorf("%w: %w", consensusd.ErrIncomplete, err)
	case err != nil: // the store may be ahead of the log, and the new cluster would discard its writes
		return r, fmt.Errorf("read the member's store, which must be stopped: %w", err)
	default:
		return consensusd.ForceNewCluster(consensusDir, store, log)
	}
}

// backup returns what keeps this member from forming an empty cluster, or nil.
func (m *member) backup() consensusd.Backup {
	l := leftovers{etcd: etcddir.Config{DataDir: m.DataDir, WALDir: m.EtcdWALDir()}, configured: m.Backup}
	if l.check() != nil {
		return l
	}
	return m.Backup
}

// leftovers treats the files of an earlier import or restore as a backup that only an operator may restore.
type leftovers struct {
	etcd       etcddir.Config
	configured consensusd.Backup // nil without a backup location
}

// Exists implements consensusd.Backup.
func (l leftovers) Exists(ctx context.Context) (exists bool, err error) {
	if l.configured != nil {
		exists, err = l.configured.Exists(ctx)
	}
	if exists || err != nil {
		return exists, err
	}
	return false, l.check()
}

// check returns an error if the data directory shows that the cluster has had data.
func (l leftovers) check() error {
	const outdated = "%s holds etcd's data without the writes since the import. If no member has newer data, stop all members, " +
		"move consensus, store and etcd-import.json out of each data directory, %sand start the members to import again"
	if l.etcd.HasWAL() {
		return fmt.Errorf(outdated, l.etcd.MemberDir(), "")
	}
	if dir := install.Original(l.etcd.DataDir); dir != "" {
		return fmt.Errorf(outdated+". To start empty, use an empty data directory", dir, "copy etcd's files back, ")
	}
	if _, err := os.Lstat(filepath.Join(l.etcd.DataDir, install.MissingMarker)); err == nil {
		return install.MissingDataError(l.etcd.DataDir)
	}
	dir := install.Background.In(l.etcd.DataDir)
	if _, err := os.Lstat(dir); err == nil {
		return fmt.Errorf("%s is an unfinished restore, but the backup is now empty: correct --restore-from, or move that directory away to start empty", dir)
	}
	return nil
}
