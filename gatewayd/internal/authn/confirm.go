package authn

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/store"
)

// The change feed and a store may be late by any time, and a change of users makes no revision that a read could wait
// for. The gateway therefore holds its copy on a lease (Gray and Cheriton, Leases, 1989). A round is a linearizable read
// of the users and roles, and the copy is valid for a term from the beginning of that round.
//
// One round is in flight at a time, and the next round serves all calls that have arrived since. A gateway near its
// members starts rounds only for calls. A distant gateway renews its lease while clients are connected, so that no call waits.

// How long calls that need no quorum wait for a round.
const (
	roundMax = time.Second
	// briefPatience is for keep-alives, whose lease runs out meanwhile, and while auth is off.
	briefPatience = 250 * time.Millisecond
	// firstPatience is for the first round, from the gateway's start: it covers an election.
	firstPatience = 3 * time.Second
)

// round is one confirmation of the copy.
type round struct {
	done chan struct{}
	// asked and granted are set before the round runs.
	asked   time.Time
	granted time.Duration
	// ended and answered are set before done closes.
	ended    time.Time
	answered bool
}

func newRound() *round { return &round{done: make(chan struct{})} }

// termOf returns the time from a round's beginning within which a call may rely on that round.
func (g *Guard) termOf(r *round) time.Duration {
	return max(defaultTerm(g.Enabled()), min(r.granted, time.Duration(g.needed.Load())))
}

// confirm reports whether the copy has every change that was acknowledged before the call. It waits for a round if the
// term is over. It does not wait while no leader is reachable, or while the last round has had no answer.
func (g *Guard) confirm(ctx context.Context, patience time.Duration) bool {
	began := time.Now()
	covers := func(r *round) bool { return r != nil && began.Sub(r.asked) < g.termOf(r) }
	for { // the result of a round can shorten its term, so each wait is followed by another check
		last := g.last.Load()
		if last != nil && !last.answered {
			return false
		}
		if covers(last) {
			g.renewInTime(last, began)
			return true
		}
		r := g.running.Load()
		if !covers(r) {
			r = g.next.Load()
			g.want()
		}
		if !g.Edge.Led() {
			return false
		}
		select {
		case <-r.done:
		case <-time.After(patience - time.Since(began)):
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// renewInTime starts the next round once half of the term is over, so that steady calls do not wait.
func (g *Guard) renewInTime(last *round, now time.Time) {
	if now.Sub(last.asked) <= g.termOf(last)/2 {
		return
	}
	previous := g.renewed.Swap(last)
	if previous != last {
		g.want()
	}
}

func (g *Guard) want() {
	clock.Wake(g.wanted)
}

// RunRounds runs the rounds until ctx ends, and returns its error.
func (g *Guard) RunRounds(ctx context.Context) error {
	defer time.AfterFunc(firstPatience, g.endFirst).Stop()
	var measured distance
	g.want()
	for again := (<-chan time.Time)(nil); ; {
		select {
		case <-g.wanted:
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		}
		r := g.runRound(ctx, &measured)
		switch {
		case !r.answered:
			again = time.After(refreshPause - time.Since(r.asked))
		case measured.noticeable():
			again = time.After(measured.renewalAge(g.termOf(r), g.Clients() > 0) - time.Since(r.asked))
		default:
			again = nil
		}
		g.storeless.Store(!r.answered && !g.askStore(ctx, roundMax))
	}
}

// runRound runs the next round, and adjusts the term to the time that the round has taken.
func (g *Guard) runRound(ctx context.Context, measured *distance) *round {
	r := g.next.Swap(newRound())
	r.asked = time.Now()
	r.granted = g.Terms.Granted()
	g.running.Store(r)
	limited, cancel := context.WithTimeout(ctx, roundMax)
	defer cancel()
	_, err := g.current(limited)
	r.answered, r.ended = err == nil, time.Now()
	if r.answered {
		measured.add(r.ended.Sub(r.asked), defaultTerm(g.Enabled()))
	}
	g.last.Store(r)
	g.needed.Store(int64(measured.term)) // the gateway must stop using a term before it gives that term up
	g.Terms.Request(measured.term)
	g.running.Store(nil)
	close(r.done)
	if r.answered {
		g.endFirst()
	}
	return r
}

// askStore makes the copy as new as any store's users and roles, and tells whether one answered.
func (g *Guard) askStore(ctx context.Context, patience time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err := g.refresh(ctx, store.Floor{})
	return err == nil
}

// fromStore refreshes the copy from any store. It fails if no store responds within the request timeout.
func (g *Guard) fromStore(ctx context.Context) (*auth.State, error) {
	limited, cancel := g.Edge.Limit(ctx)
	defer cancel()
	s, err := g.refresh(limited, store.Floor{})
	return s, rpc.ReadError(ctx, err)
}

// need is what a call requires when a quorum does not confirm the copy in time.
type need int

const (
	// needsNothing: a store decides if one responds, otherwise the copy.
	needsNothing need = iota
	// needsStore: a store decides, like a partitioned etcd member, and the call fails without one.
	// Otherwise an isolated gateway would serve keys from its cache indefinitely.
	needsStore
	// needsQuorum: with auth enabled, the call waits for a quorum and fails without one.
	needsQuorum
)

// confirmed returns the copy after a quorum has confirmed it, or else falls back as need allows.
func (g *Guard) confirmed(ctx context.Context, need need) (*auth.State, error) {
	// The first copy may be that of a store which is still replaying its log.
	select {
	case <-g.first:
	case <-ctx.Done():
		return nil, rpc.ReadError(ctx, ctx.Err())
	}
	patience := briefPatience
	if need == needsQuorum || g.Enabled() {
		patience = roundMax
	}
	if !g.confirm(ctx, patience) {
		if need == needsStore {
			return g.fromStore(ctx)
		}
		if !g.storeless.Load() {
			g.askStore(ctx, patience)
		}
		if need == needsQuorum && g.Enabled() {
			return g.current(ctx)
		}
	}
	return g.copied(ctx)
}

// confirmedOrStale is confirmed for serializable reads and watches. Within the limit on staleness it returns the copy at
// once. The change feed keeps that copy as recent as the cached keys and the events.
func (g *Guard) confirmedOrStale(ctx context.Context, need need) (*auth.State, error) {
	if g.Edge.StaleTolerable() {
		return g.copied(ctx)
	}
	return g.confirmed(ctx, need)
}

// confirmRenewal is confirm for a keep-alive. The keep-alives of a stream are checked one after another, so their
// waits must not add up. A round that was too slow for its term therefore counts from its end, and nothing waits
// for a round that has already taken briefPatience.
func (g *Guard) confirmRenewal(ctx context.Context) {
	if r := g.running.Load(); r != nil && time.Since(r.asked) >= briefPatience {
		return
	}
	if last := g.last.Load(); last == nil || last.ended.Sub(last.asked) < termOn/2 || time.Since(last.ended) > termOn {
		g.confirm(ctx, briefPatience)
	}
}
