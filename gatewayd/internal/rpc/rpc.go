package rpc

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// Directory is who leads, and when that changes.
type Directory interface {
	View() cluster.View
	Changed() <-chan struct{}
}

// Config is what an Edge needs.
type Config struct {
	Identity  Identity
	Directory Directory
	// Quorum is checked for the methods that bypass the log; nil skips the check.
	Quorum *Quorum
	// RequestTimeout bounds each request; ElectionTimeout is the unit of
	// patience with a lost leader.
	RequestTimeout  time.Duration
	ElectionTimeout time.Duration
	// LearnerWatches lets clients watch at a learner.
	LearnerWatches bool
	Metrics        *Metrics
	// StaleTolerable reports whether the cache is recent enough to be served without the cluster; nil means never.
	StaleTolerable func() bool
}

// Edge is shared by all services of a gateway. Its methods are safe for
// concurrent use.
type Edge struct {
	Floor Floor
	// Connections is the number of open gRPC connections.
	Connections atomic.Int64
	// CheckCaller authenticates the caller of a method and returns the context for the handler.
	// Set it before the first call; nil accepts every caller.
	CheckCaller func(ctx context.Context, method string) (context.Context, error)
	// StoreReaches reports whether a store that responds has reached a floor, or is about to apply its log entry.
	// Set it before the first call.
	StoreReaches func(context.Context, store.Floor) bool
	// Observers receive each finished request. Set them before the first call.
	Observers []request.Observer

	bound     atomic.Pointer[Identity]
	config    Config
	streams   streams
	changes   atomic.Int64
	directory Directory
	// leaderOverdue is true once the streams that require a leader have been ended, until a leader is known.
	leaderOverdue atomic.Bool
	// firstUnservable is true if the last check found no store that can serve the first revision.
	firstUnservable atomic.Bool
}

// New returns an Edge; Watch must run beside it.
func New(c Config) *Edge {
	e := &Edge{config: c, directory: c.Directory}
	e.Bind(c.Identity)
	return e
}

// Bind changes the identity that response headers report.
func (e *Edge) Bind(id Identity) { e.bound.Store(&id) }

// Identity returns the member that the gateway is bound to.
func (e *Edge) Identity() Identity { return *e.bound.Load() }

// RequestTimeout is the time that Limit allows.
func (e *Edge) RequestTimeout() time.Duration { return e.config.RequestTimeout }

// Limit bounds a request in time.
func (e *Edge) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, e.config.RequestTimeout)
}

// Read is a question of the context's caller to a store.
func Read(ctx context.Context, kind storepb.ReadRequest_Kind, body []byte) *storepb.ReadRequest {
	caller := auth.CallerOf(ctx, auth.Anonymous)
	return &storepb.ReadRequest{Kind: kind, Body: body, User: caller.User, AuthRevision: caller.Revision}
}

// Epoch is that of the log: a cluster that was restored has another one.
func (e *Edge) Epoch() logid.Epoch { return e.directory.View().Epoch }

// LeaderChanges is how many leaders were seen that were not the one before.
func (e *Edge) LeaderChanges() int64 { return e.changes.Load() }

// Led reports whether a leader can be reached, directly or through another member.
func (e *Edge) Led() bool { return e.directory.View().Via() != 0 }

// StaleTolerable is Config.StaleTolerable.
func (e *Edge) StaleTolerable() bool {
	return e.config.StaleTolerable != nil && e.config.StaleTolerable()
}

// Detached reports whether the gateway reaches no member, and serves from its cache instead.
func (e *Edge) Detached() bool {
	return e.StaleTolerable() && !slices.ContainsFunc(e.directory.View().Members, func(m cluster.Member) bool { return m.Reachable })
}

// CutOff reports whether the gateway reaches neither a majority nor a leader, and may not serve from its cache either.
func (e *Edge) CutOff() bool { return e.config.Quorum.cutOff() && !e.StaleTolerable() }

// leaderless reports whether the calls that require a leader must fail.
func (e *Edge) leaderless() bool { return e.directory.View().Leader == 0 && !e.Detached() }

// Watch follows the directory until ctx ends, and returns ctx's error.
func (e *Edge) Watch(ctx context.Context) error {
	// The ticker runs only while no leader is known.
	tick := time.NewTicker(e.config.ElectionTimeout)
	defer tick.Stop()
	ticking, leaderless, leader := true, 0, uint64(0)
	for {
		changed := e.directory.Changed()
		view := e.directory.View()
		e.Floor.RaiseTerm(uint64(view.Term))
		if view.Leader != 0 && view.Leader != leader {
			leader = view.Leader
			e.changes.Add(1)
		}
		switch {
		case view.Leader != 0:
			ticking, leaderless = false, 0
			e.leaderOverdue.Store(false)
			tick.Stop()
		case !ticking:
			ticking = true
			tick.Reset(e.config.ElectionTimeout)
		}
		select {
		case <-changed:
		case <-tick.C:
			if !e.leaderless() {
				continue
			}
			// Ending a stream costs far more than refusing a call, so streams
			// are given more time.
			if leaderless++; leaderless >= leaderlessTicksMax {
				e.leaderOverdue.Store(true)
				e.streams.end(rpctypes.ErrGRPCNoLeader, true)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// leaderlessTicksMax is the number of election timeouts without a leader after
// which streams that require one are ended.
const leaderlessTicksMax = 3
