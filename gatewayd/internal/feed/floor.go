package feed

import (
	"context"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// Reaches reports whether a store that responds has reached the floor of a read. It also accepts a store that is about to
// apply the floor's log entry, because a linearizable read waits for a long command, as in etcd.
func (s *Stores) Reaches(ctx context.Context, floor store.Floor) bool {
	if s.directory.Applied().IsZero() { // no heartbeats arrive, so the calls below would only time out
		return false
	}
	reaches, _ := cluster.Ask(ctx, s.directory, cluster.Request{Prefer: s.member()}, func(ctx context.Context, member uint64) (bool, error) {
		if !s.reachesAt(ctx, member, floor) {
			return false, cluster.ErrRefused
		}
		return true, nil
	})
	return reaches
}

// reachesAt is Reaches for the store of one member. It also compares the indexes, because the floor's term may be unknown.
func (s *Stores) reachesAt(ctx context.Context, member uint64, floor store.Floor) bool {
	stored, err := s.directory.Store(member)
	if err != nil {
		return false
	}
	status, err := stored.GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
	if err != nil {
		return false
	}
	applied := logid.FromProto(status.Applied)
	if !applied.Before(floor.Position()) && applied.Index >= floor.Index {
		return hasReached(status, floor)
	}
	consensusd, err := s.directory.Consensus(member)
	if err != nil {
		return false
	}
	log, err := consensusd.GetStatus(ctx, &consensuspb.GetStatusRequest{})
	return err == nil && !log.StoreMissing && log.Commit >= uint64(floor.Index)
}

// hasReached reports whether a store would serve a read at once. A store refuses the positions of earlier epochs, and a
// store that serves nothing reports revision 0.
func hasReached(s *storepb.Status, floor store.Floor) bool {
	sameEpoch := floor.Index == 0 || s.GetApplied().GetEpoch() == uint64(floor.Epoch)
	return sameEpoch && members.HasApplied(s, floor.Position()) && s.Revision >= max(floor.Revision, 1)
}
