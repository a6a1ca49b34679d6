package stored

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/usage"
)

// usageLagMax is how long a usage report waits for a store that is behind the gateway.
const usageLagMax = 2 * time.Second

// usageServer counts for one caller at a time. The gateways limit the number and the wait of the others.
type usageServer struct {
	storepb.UnimplementedUsageServer
	stored *Stored
	turn   chan struct{}
}

// Count implements storepb.UsageServer.
func (u usageServer) Count(ctx context.Context, r *storepb.CountRequest) (*gatewaypb.UsageReport, error) {
	if err := usage.Check(r.Request); err != nil {
		return nil, err
	}
	select {
	case u.turn <- struct{}{}:
		defer func() { <-u.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	in, err := u.stored.instanceFor(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := in.during(ctx)
	defer cancel()
	report, err := in.countUsage(ctx, r)
	return report, in.translateError(err)
}

// countUsage delays the purges of later compactions while it counts, as a snapshot does.
func (in *instance) countUsage(ctx context.Context, r *storepb.CountRequest) (*gatewaypb.UsageReport, error) {
	lag, cancel := context.WithTimeout(ctx, usageLagMax)
	defer cancel()
	if _, err := in.state.Wait(lag, logid.ID{}, r.MinRevision); err != nil {
		return nil, err
	}
	var view *mvcc.View
	hold := in.pins.Hold(func() engine.Position {
		view = in.state.View()
		return view.Position
	}, func() bool { return false })
	defer hold.Release()
	report, err := usage.Count(ctx, in.state, view, r.Request)
	if hold.Dropped() {
		return nil, errs.ErrNotReady
	}
	return report, in.rows.Report(err)
}
