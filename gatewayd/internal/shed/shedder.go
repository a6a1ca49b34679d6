package shed

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// surveyDelay lets the reports of the other gateways arrive.
const surveyDelay = fleet.Period / 8

// Streams is a service whose streams can move.
type Streams struct {
	// Load returns the load of all streams.
	Load func() int64
	// Shed ends streams that fit the quota and can resume, and returns their number.
	Shed func(ctx context.Context, q *Quota) int
}

// Shedder describes one gateway, and sheds its streams. Only the goroutine of the exchange uses it.
type Shedder struct {
	Name     string
	Separate bool
	// ConnectionAge is the age at which clientv3 is asked to reconnect. Nothing is shed if it is 0.
	ConnectionAge       time.Duration
	Fleet               *fleet.Exchange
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

// State returns the gateway's state for its next report.
func (s *Shedder) State() *storepb.GatewayState {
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

// Follow sheds what the policies allow after a report, if all endpoints can serve.
func (s *Shedder) Follow(ctx context.Context, round fleet.Round) {
	if s.ConnectionAge == 0 || max(round.State.Watchers, round.State.KeepAliveStreams) <= slack {
		s.forget()
		return
	}
	ctx, cancel := context.WithTimeout(ctx, surveyDelay+fleet.StepMax)
	defer cancel()
	pool, err := s.survey(ctx, round)
	if errors.Is(err, errLate) {
		return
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
