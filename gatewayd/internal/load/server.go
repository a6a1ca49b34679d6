package load

import (
	"cmp"
	"context"
	"log/slog"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// The default and the maximum length of each list in a report.
const (
	limitDefault = 10
	limitMax     = 1000
)

// Directory is the part of cluster.Directory that a Server uses.
type Directory interface {
	View() cluster.View
	Store(member uint64) (storepb.StoreClient, error)
	LoadBoard(member uint64) (storepb.LoadBoardClient, error)
}

// Server implements the Load service, and shares the local load with the other gateways.
type Server struct {
	gatewaypb.UnimplementedLoadServer

	// Name is the name under which the gateway is registered.
	Name      string
	Meter     *Meter
	Directory Directory
	// LateWatchers returns the watchers that are furthest behind.
	LateWatchers func(limit int) []*gatewaypb.LateWatcher
	// Counts returns the present numbers of client connections and watchers.
	Counts func() (connections, watchers int64)
	// Cache is nil if the gateway has none. MaxStaleness is that of gatewaypb.CacheLoad.
	Cache        *cache.Cache
	MaxStaleness bool
	Log          *slog.Logger
}

// GatewayLoads returns the totals of the gateways that have reported their load, by name.
func (s *Server) GatewayLoads(ctx context.Context) map[string]*gatewaypb.GatewayLoad {
	known, _ := s.collect(ctx) // without a store, no gateway has reported
	loads := make(map[string]*gatewaypb.GatewayLoad)
	for name, periods := range known.periods {
		samples, _ := perSecond(periods)
		loads[name] = gatewayLoad(name, periods, samples)
	}
	return loads
}

// Get returns the recent load of all gateways. It needs one store, and no quorum.
func (s *Server) Get(ctx context.Context, r *gatewaypb.LoadRequest) (*gatewaypb.LoadReport, error) {
	if r.Order < 0 || r.Order >= measures {
		return nil, status.Errorf(codes.InvalidArgument, "quartet: unknown order %d", r.Order)
	}
	known, err := s.collect(ctx)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "quartet: no store has returned the load reports: %v", err)
	}
	report := summarize(known.periods, r.Order, int(min(cmp.Or(r.Limit, limitDefault), limitMax)))
	report.MissingGateways = known.missing()
	return report, nil
}
