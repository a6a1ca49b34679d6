package shed

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
)

const (
	// period is the time between two rounds. All gateways report at the multiples of it.
	period = 2 * time.Second
	// surveyDelay lets the reports of the other gateways arrive.
	surveyDelay = period / 8
	// stepMax limits each step of a round, and lastReportMax the report of a gateway that stops.
	stepMax       = period * 3 / 4
	lastReportMax = 500 * time.Millisecond
)

// Streams is a service whose streams can move.
type Streams struct {
	// Load returns the load of all streams.
	Load func() int64
	// Shed ends streams that fit the quota and can resume, and returns their number.
	Shed func(ctx context.Context, q *Quota) int
}

// Shedder reports the state of one gateway, and sheds its streams.
type Shedder struct {
	Name     string
	Separate bool
	// ConnectionAge is the age at which clients are asked to reconnect. Nothing is shed if it is 0.
	ConnectionAge       time.Duration
	Stores              Stores
	Watches, KeepAlives Streams
	// Serves reports whether the gateway can serve new streams.
	Serves      func() bool
	Connections func() int64
	// UnreachableNATS returns the field of that name in the gateway's state.
	UnreachableNATS func() string
	Log             *slog.Logger

	servingSince        time.Time
	watches, keepAlives policy
	// poolSize and obstacle are those of the last round.
	poolSize int
	obstacle string
}

// Run runs rounds until ctx ends, and returns its error.
func (s *Shedder) Run(ctx context.Context) error {
	if !s.Separate && s.ConnectionAge == 0 {
		<-ctx.Done()
		return ctx.Err()
	}
	for ctx.Err() == nil {
		state := s.state()
		s.report(ctx, stepMax, state)
		if s.ConnectionAge > 0 && max(state.Watchers, state.KeepAliveStreams) > slack {
			s.round(ctx)
		} else {
			s.forget()
		}
		_ = clock.Sleep(ctx, clock.UntilNext(period)) // the loop checks ctx
	}
	s.report(context.WithoutCancel(ctx), lastReportMax, &storepb.GatewayState{Name: s.Name, Stopped: true})
	return ctx.Err()
}

func (s *Shedder) state() *storepb.GatewayState {
	state := &storepb.GatewayState{
		Name: s.Name, Separate: s.Separate, Sheds: s.ConnectionAge > 0, UnreachableNats: s.UnreachableNATS(),
		Connections: s.Connections(), Watchers: s.Watches.Load(), KeepAliveStreams: s.KeepAlives.Load(),
	}
	if !s.Serves() {
		s.servingSince = time.Time{}
		return state
	}
	if s.servingSince.IsZero() {
		s.servingSince = time.Now()
	}
	state.ServingMs = max(1, time.Since(s.servingSince).Milliseconds())
	return state
}

func (s *Shedder) report(ctx context.Context, limit time.Duration, state *storepb.GatewayState) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := s.Stores.report(ctx, state)
	if err != nil {
		s.Log.Debug("reporting the gateway's state to a store failed", "err", err)
	}
}

// round sheds what the policies allow, if all endpoints can serve.
func (s *Shedder) round(ctx context.Context) {
	_ = clock.Sleep(ctx, surveyDelay) // the calls below check ctx
	ctx, cancel := context.WithTimeout(ctx, stepMax)
	defer cancel()
	found := s.Stores.survey(ctx)
	// A client opens its next stream on its newest connection, which may be older than a new gateway. gRPC adds up to a
	// tenth to the age.
	pool, err := found.pool(s.ConnectionAge + s.ConnectionAge/10)
	if errors.Is(err, errLate) {
		return
	}
	if err == nil {
		err = found.checkMembers()
	}
	if err != nil {
		s.forget()
		s.logObstacle(err.Error())
		return
	}
	if len(pool) != s.poolSize {
		s.forget()
	}
	s.poolSize, s.obstacle = len(pool), ""
	s.shed(ctx, "watchers", &s.watches, s.Watches, standingOf(pool, s.Name, (*storepb.GatewayState).GetWatchers))
	s.shed(ctx, "keep-alives", &s.keepAlives, s.KeepAlives, standingOf(pool, s.Name, (*storepb.GatewayState).GetKeepAliveStreams))
}

func (s *Shedder) shed(ctx context.Context, kind string, p *policy, streams Streams, now standing) {
	was := *p
	quota := p.decide(now)
	if quota == nil {
		return
	}
	if !was.shedding {
		s.Log.Info("the gateway has more than its share; moving streams", "kind", kind, "load", now.own, "share", now.share)
	}
	p.moved(streams.Shed(ctx, quota))
	if p.futile() {
		s.Log.Info("moving streams has not helped; the streams stay until the gateways or their load change", "kind", kind)
	}
}

// forget resets the policies, because their history is that of other gateways or of another load.
func (s *Shedder) forget() { s.watches, s.keepAlives = policy{}, policy{} }

func (s *Shedder) logObstacle(reason string) {
	if reason != s.obstacle {
		s.Log.Info("streams stay at this gateway", "reason", reason)
	}
	s.obstacle = reason
}
