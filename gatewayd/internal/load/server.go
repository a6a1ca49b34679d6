package load

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// The default and the maximum length of each list in a report.
const (
	limitDefault = 10
	limitMax     = 1000
)

// Server implements the Load service, and measures the periods of the local gateway.
type Server struct {
	gatewaypb.UnimplementedLoadServer

	Meter *Meter
	Fleet *fleet.Exchange
	// LateWatchers returns the watchers that are furthest behind.
	LateWatchers func(limit int) []*gatewaypb.LateWatcher
	// Counts returns the present numbers of client connections and watchers.
	Counts func() (connections, watchers int64)
	// Cache is nil if the gateway has none. MaxStaleness is that of gatewaypb.CacheLoad.
	Cache        *cache.Cache
	MaxStaleness bool
	Log          *slog.Logger

	// began is the start of the current period, and counted has the cache's figures of that time.
	began   time.Time
	counted cache.Stats
}

// Get returns the recent load of all gateways. It needs one store, and no quorum.
func (s *Server) Get(ctx context.Context, r *gatewaypb.LoadRequest) (*gatewaypb.LoadReport, error) {
	if r.Order < 0 || r.Order >= measures {
		return nil, status.Errorf(codes.InvalidArgument, "quartet: unknown order %d", r.Order)
	}
	known, err := s.Fleet.Read(ctx, true)
	if err != nil && len(known.States) == 0 {
		return nil, status.Errorf(codes.Unavailable, "quartet: no store has returned the load reports: %v", err)
	}
	report := summarize(known.Loads, r.Order, int(min(cmp.Or(r.Limit, limitDefault), limitMax)))
	for _, g := range s.Fleet.Registered() {
		if known.Loads[g.Name] == nil {
			report.MissingGateways = append(report.MissingGateways, g.Name)
		}
	}
	return report, nil
}
