package identity

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// selectRetry is the pause between attempts to select a member.
	selectRetry = 200 * time.Millisecond
	// memberPatience is how long a cluster with a leader may lack the configured member, which may be joining or
	// may have been removed. After that, a separate gateway selects any member.
	memberPatience = 10 * time.Second
	// reachPatience is how long a gateway without a configured member waits for every voter to become reachable.
	reachPatience = time.Second
)

// Gateway describes the local gateway.
type Gateway struct {
	Name       string
	ClientURLs []string
	// Member is the name or hexadecimal ID of the configured member; empty lets the gateway choose.
	Member string
	// Fallback, Separate and Settings are the fields of logpb.Gateway.
	Fallback, Separate bool
	Settings           map[string]string
}

// Selector finds the member that a gateway should bind to.
type Selector struct {
	Gateway   Gateway
	Directory members.Directory
	Log       *slog.Logger
}

// Select waits until the directory shows a member that the gateway can bind to.
func (s Selector) Select(ctx context.Context) (rpc.Identity, error) {
	return s.await(ctx, s.Gateway.Member)
}

// reselect is Select for a running gateway. It waits for a missing member only if that is the local one.
func (s Selector) reselect(ctx context.Context) (rpc.Identity, error) {
	wanted := s.Gateway.Member
	_, err := Choose(s.Directory.View(), nil, s.Gateway.Name, wanted)
	if err != nil && wanted != Local {
		wanted = ""
	}
	return s.await(ctx, wanted)
}

// await waits for the wanted member. It takes any voter if wanted is empty, or if a member other than Local stays missing.
func (s Selector) await(ctx context.Context, wanted string) (rpc.Identity, error) {
	logged := ""
	var missing, listed time.Time // since when the member is missing, and since when any member is listed
	for {
		changed := s.Directory.Changed()
		view := s.Directory.View()
		if len(view.Members) > 0 && listed.IsZero() {
			listed = time.Now()
		}
		unreachable := slices.ContainsFunc(view.Members, func(m cluster.Member) bool { return !m.Reachable && !m.Learner })
		if view.ClusterID != 0 && len(view.Members) > 0 && (wanted != "" || !unreachable || time.Since(listed) > reachPatience) {
			member, err := Choose(view, s.otherGateways(ctx, view.Leader), s.Gateway.Name, wanted)
			if err == nil {
				return rpc.Identity{ClusterID: view.ClusterID, MemberID: member}, nil
			}
			if logged != err.Error() && view.Leader != 0 { // without a leader the membership may be incomplete
				logged = err.Error()
				s.Log.Warn("binding to a member failed; retrying", "err", err)
			}
			switch {
			case view.Leader == 0, wanted == Local:
				missing = time.Time{}
			case missing.IsZero():
				missing = time.Now()
			case time.Since(missing) > memberPatience:
				wanted = "" // any other will do
			}
		}
		if err := clock.SleepOrWake(ctx, selectRetry, changed); err != nil {
			return rpc.Identity{}, err
		}
	}
}

// otherGateways returns the registered gateways. It returns nil if the choice does not depend on them, or if no
// store responds.
func (s Selector) otherGateways(ctx context.Context, leader uint64) []*logpb.Gateway {
	if s.Gateway.Member != "" {
		return nil
	}
	status, err := members.StoreStatus(ctx, s.Directory, leader)
	if err != nil {
		return nil
	}
	return status.Gateways
}
