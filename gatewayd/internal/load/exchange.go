package load

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
)

const (
	// A report averages the last periodsKept periods of each gateway.
	period      = 2 * time.Second
	periodsKept = 5
	// A gateway is missing when its next post is overdue by postDelayMax.
	postDelayMax = 2 * period
	// storeTimeout limits the wait for the stores.
	storeTimeout = 1500 * time.Millisecond
	// lateWatchersMax limits the late watchers of one gateway.
	lateWatchersMax = 100
)

// Run posts each period to all stores until ctx ends, and returns its error.
// Once the stores have only empty periods, an idle gateway posts one in periodsKept, to show that it is alive.
func (s *Server) Run(ctx context.Context) error {
	idle := 0 // consecutive empty periods
	var counted cache.Stats
	for began := time.Now(); ; {
		now, next := time.Now(), clock.Next(period)
		p := &gatewaypb.LoadPeriod{Seconds: now.Sub(began).Seconds(), Samples: s.Meter.take(), LateWatchers: s.LateWatchers(lateWatchersMax)}
		began = now
		p.Connections, p.Watchers = s.Counts()
		if s.Cache != nil {
			stats := s.Cache.Stats()
			p.Cache = &gatewaypb.CacheLoad{
				Hits: float64(stats.Hits - counted.Hits), Misses: float64(stats.Misses - counted.Misses),
				Bytes: stats.Bytes, CapacityBytes: stats.CapacityBytes, MaxStaleness: s.MaxStaleness,
			}
			counted = stats
		}
		if idle++; len(p.Samples)+len(p.LateWatchers) > 0 {
			idle = 0
		}
		if idle < periodsKept {
			s.post(ctx, p, period)
		} else if idle%periodsKept == 0 {
			s.post(ctx, p, periodsKept*period)
		}
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// post sends a period to all stores, and announces the next post. It does not retry, because rates remain valid
// without a period.
func (s *Server) post(ctx context.Context, p *gatewaypb.LoadPeriod, next time.Duration) {
	encoded, err := proto.Marshal(p)
	if err != nil {
		s.Log.Warn("encoding the load report failed; quartet top will omit it", "err", err)
		return
	}
	r := &storepb.PostLoadRequest{Gateway: s.Name, Report: encoded, Keep: periodsKept, TtlSeconds: uint32((next + postDelayMax).Seconds())}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, m := range s.Directory.View().Members {
		calls.Go(func() {
			board, err := s.Directory.LoadBoard(m.Id)
			if err == nil {
				_, err = board.Post(ctx, r)
			}
			if err != nil {
				s.Log.Debug("posting the load report to a store failed", "member", m.Name, "err", err)
			}
		})
	}
	calls.Wait()
}

// listing is the response of one store.
type listing struct {
	status *storepb.Status
	board  *storepb.ListLoadResponse
	err    error
}

func (s *Server) list(ctx context.Context, member uint64) (l listing) {
	store, storeErr := s.Directory.Store(member)
	board, boardErr := s.Directory.LoadBoard(member)
	if l.err = errors.Join(storeErr, boardErr); l.err != nil {
		return l
	}
	if l.status, l.err = store.GetStatus(ctx, &storepb.GetStatusRequest{}); l.err == nil {
		l.board, l.err = board.List(ctx, &storepb.ListLoadRequest{})
	}
	return l
}

// collect queries all stores, and returns as soon as it has every registered gateway. It fails if all stores fail.
func (s *Server) collect(ctx context.Context) (*collection, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	members := s.Directory.View().Members
	listings := make(chan listing, len(members))
	for _, m := range members {
		go func() { listings <- s.list(ctx, m.Id) }()
	}
	c := &collection{periods: map[string][]*gatewaypb.LoadPeriod{}}
	var failures []error
	for range members {
		l := <-listings
		if l.err != nil {
			failures = append(failures, l.err)
		}
		if c.add(l); len(c.registered) > 0 && len(c.missing()) == 0 {
			break
		}
	}
	if len(failures) == len(members) {
		return c, errors.Join(failures...)
	}
	return c, nil
}

// collection is the union of listings.
type collection struct {
	registered []string
	periods    map[string][]*gatewaypb.LoadPeriod // by gateway
}

// add prefers the longer history of a gateway, because a store loses its reports when it restarts.
func (c *collection) add(l listing) {
	for _, g := range l.status.GetGateways() {
		c.registered = append(c.registered, g.Name)
	}
	for _, g := range l.board.GetGateways() {
		if len(g.Reports) <= len(c.periods[g.Name]) {
			continue
		}
		delete(c.periods, g.Name)
		for _, encoded := range g.Reports {
			if p := new(gatewaypb.LoadPeriod); proto.Unmarshal(encoded, p) == nil {
				c.periods[g.Name] = append(c.periods[g.Name], p)
			}
		}
	}
}

func (c *collection) missing() []string {
	names := slices.Compact(slices.Sorted(slices.Values(c.registered)))
	return slices.DeleteFunc(names, func(name string) bool { return c.periods[name] != nil })
}
