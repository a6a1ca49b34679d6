package inherit

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
)

// gatewaysInterval is the time between two comparisons with the other gateways.
const gatewaysInterval = 15 * time.Second

// Reporter logs the differences of the local gateway.
type Reporter struct {
	// Self needs Name, Separate and Settings.
	Self      *logpb.Gateway
	Directory *cluster.Directory
	Log       *slog.Logger
}

// Run logs each difference once when it appears, and logs when the last one is gone. It returns ctx's error.
func (r Reporter) Run(ctx context.Context) error {
	var logged []string
	var registered []*logpb.Gateway
	for due := true; ; {
		changed := r.Directory.Changed()
		view := r.Directory.View()
		var poll <-chan time.Time
		if len(atMembers(view, requestBytes)) == 0 { // no member has a gateway
			poll = clock.Next(gatewaysInterval)
			if due {
				registered = r.registered(ctx, view, registered)
			}
		}
		current := Differences(view, r.Self, registered)
		r.logChanges(logged, current)
		logged = current
		select {
		case <-changed:
			due = false
		case <-poll:
			due = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// registered returns the registered gateways, or the previous ones if no store responds.
func (r Reporter) registered(ctx context.Context, view cluster.View, previous []*logpb.Gateway) []*logpb.Gateway {
	status, err := members.StoreStatus(ctx, r.Directory, view.Leader)
	if err != nil {
		return previous
	}
	return status.Gateways
}

func (r Reporter) logChanges(before, now []string) {
	for _, difference := range now {
		if !slices.Contains(before, difference) {
			r.Log.Warn("a setting differs within the cluster; clients may get different results from different endpoints", "difference", difference)
		}
	}
	if len(before) > 0 && len(now) == 0 {
		r.Log.Info("the settings of this gateway no longer differ from the cluster's")
	}
}
