package load

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// A report averages the last periodsKept periods of each gateway.
	period      = fleet.Period
	periodsKept = 5
	// A gateway is missing when it has sent no period for periodsTTL.
	periodsTTL = 3 * period
	// lateWatchersMax limits the late watchers of one gateway.
	lateWatchersMax    = 100
	bucketsPerDoubling = 4 // of the histograms in gatewaypb.Latency
)

// EndPeriod returns the load since the previous call, for the gateway's report. It is not safe for concurrent use.
func (s *Server) EndPeriod() *storepb.PostLoadRequest {
	now := time.Now()
	p := s.Meter.take()
	p.Seconds = now.Sub(cmp.Or(s.began, now)).Seconds()
	p.LateWatchers = s.LateWatchers(lateWatchersMax)
	s.began = now
	p.Connections, p.Watchers = s.Counts()
	if s.Cache != nil {
		stats := s.Cache.Stats()
		p.Cache = &gatewaypb.CacheLoad{
			Hits: float64(stats.Hits - s.counted.Hits), Misses: float64(stats.Misses - s.counted.Misses),
			Bytes: stats.Bytes, CapacityBytes: stats.CapacityBytes, MaxStaleness: s.MaxStaleness,
		}
		s.counted = stats
	}
	encoded, err := proto.Marshal(p)
	if err != nil {
		s.Log.Warn("encoding the load report failed; quartet top will omit it", "err", err)
		return nil
	}
	return &storepb.PostLoadRequest{Report: encoded, Keep: periodsKept, TtlSeconds: uint32(periodsTTL.Seconds())}
}
