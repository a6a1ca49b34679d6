package consensusd

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// directoryCheckInterval is the pause between two checks of the data directory.
const directoryCheckInterval = time.Second

// watchDirectory stops the instance if its directory is replaced, or with SelfHeal removed, because writes to the open
// files would still succeed. With SelfHeal it also removes the replaced logs once the member has caught up, and warns
// when the configured members are outdated. It measures the free space here, because the node must not wait for a disk.
func (in *instance) watchDirectory(ctx context.Context) {
	var caughtUp bool
	var warned []string
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, clock.UntilNext(directoryCheckInterval)) {
		if err := in.checkDirectory(); err != nil {
			in.node.Expelled(err)
			return
		}
		size, free, _ := filesys.Space(in.dir.FS, in.cfg.DataDir) // a disk without a size counts as large
		in.node.SetSpace(ctx, uint64(size), uint64(free))
		if !in.cfg.SelfHeal {
			continue
		}
		st, _ := in.node.Observe()
		row := membership.List(st.Members).Find(st.MemberId)
		if times := row.GetReplaced(); len(times) > 0 {
			in.metrics.lastRepair.Set(float64(times[len(times)-1]))
		}
		if !caughtUp && row != nil && !row.PendingVoter && st.Leader != 0 && uint64(in.hub.Progress().Synced) >= st.MembersIndex {
			caughtUp = true
			if err := in.dir.RemoveAside(); err != nil {
				in.log.Warn("removing a replaced Raft log failed; the next start tries again", "err", err)
			}
		}
		unlisted := in.unlisted(st)
		if len(unlisted) > 0 && !slices.Equal(unlisted, warned) {
			in.log.Warn("--initial-cluster (consensusd: --member) lacks members of the cluster; add them, "+
				"or this member may form a second cluster after it has lost its data", "unlisted", strings.Join(unlisted, ","))
		}
		warned = unlisted
		if !Begun(in.cfg.DataDir) {
			in.node.Expelled(errNoLog)
		}
	}
}

// unlisted returns the sorted names of the other started members that a self-healing member would not ask.
func (in *instance) unlisted(st *consensuspb.Status) (names []string) {
	if !in.cfg.SelfHeal || in.cfg.MembersUnknown {
		return nil
	}
	for _, m := range st.Members {
		if m.Log != 0 && m.Id != st.MemberId && in.listed.At(m) == nil {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}
