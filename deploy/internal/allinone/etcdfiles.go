package allinone

import (
	"context"
	"log/slog"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// storePollInterval is the pause between two counts of the stores that have the data.
	storePollInterval = 100 * time.Millisecond
	// storePollTimeout bounds the request to one store.
	storePollTimeout = 2 * time.Second
)

// moveEtcdFiles moves etcd's files aside once a quorum has the data. Until then, they are needed to repeat the import.
// A failure does not stop the member, whose own data is intact.
func moveEtcdFiles(ctx context.Context, plan install.Plan, members *cluster.Directory, log *slog.Logger) {
	for !quorumHasData(ctx, members) {
		if clock.Sleep(ctx, storePollInterval) != nil {
			return
		}
	}
	dir, err := plan.MoveEtcdFiles()
	if err != nil {
		log.Error("moving etcd's outdated files aside failed, so etcd or a backup script may still use them; "+
			"remove the cause and restart the member", "dir", plan.Config.Etcd.MemberDir(), "err", err)
		return
	}
	updatePlaceholder(plan.Config.Etcd.DataDir, log)
	log.Info("moved etcd's outdated files aside; back up with quartet snapshot save", "to", dir)
}

// quorumHasData reports whether the stores of a majority of the voters serve the cluster's history. A committed entry
// does not prove that, because the imported data is only in the stores.
func quorumHasData(ctx context.Context, members *cluster.Directory) bool {
	view := members.View()
	if view.HistoryID == 0 {
		return false
	}
	voters, complete := 0, 0
	for _, m := range view.Members {
		if m.Learner {
			continue
		}
		voters++
		if m.Reachable && storeHistory(ctx, members, m.Id) == view.HistoryID {
			complete++
		}
	}
	return complete > voters/2
}

// storeHistory returns the history ID of a member's store, or 0 if the store is unreachable, empty, fenced or being copied.
func storeHistory(ctx context.Context, members *cluster.Directory, member uint64) uint64 {
	ctx, cancel := context.WithTimeout(ctx, storePollTimeout)
	defer cancel()
	store, err := members.Store(member)
	if err != nil {
		return 0
	}
	status, _ := store.GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true}) // nil after an error
	return status.GetHistory()
}
