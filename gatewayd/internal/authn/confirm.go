package authn

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// The bus and a store may be late by any time, and a change of users makes no revision that
// a floor would notice. So the copy is held on a lease (Gray and Cheriton, Leases, 1989): it is
// good for a term from when a linearizable read of it was asked, and a change is acknowledged
// a term after it was applied. Who calls after that meets it at every gateway that has a
// quorum; see requireLevel and confirmRenewal for what is not made to wait.
//
// As with read indexes, one question is under way, and the next is for all who came meanwhile.
// A gateway that nobody calls asks nothing, once it had an answer.

// Terms of the copy; all gateways of a cluster must have the same.
const (
	termOn = 50 * time.Millisecond
	// termOff can be long: only AuthEnable waits for it.
	termOff = 500 * time.Millisecond
	// driftShare is the part of a term by which two clocks may differ in it.
	driftShare = 10
)

// How long calls that need no quorum wait for a round.
const (
	roundMax = time.Second
	// briefPatience is for keep-alives, whose lease runs out meanwhile, and while auth is off.
	briefPatience = 250 * time.Millisecond
	// firstPatience is for the first round, from the gateway's start: it covers an election.
	firstPatience = 3 * time.Second
)

// round is one question.
type round struct {
	done chan struct{}
	// asked is set before the round runs, and the others before done closes.
	asked, ended time.Time
	answered     bool
}

func newRound() *round { return &round{done: make(chan struct{})} }

// confirm tells whether the copy has every change that was acknowledged before the call. It does
// not wait while no leader is heard, nor from a round without an answer until one has one.
func (g *Guard) confirm(ctx context.Context, patience time.Duration) bool {
	if last := g.last.Load(); last != nil {
		if !last.answered {
			return false
		}
		term := termOff
		if g.Enabled() {
			term = termOn
		}
		if age := time.Since(last.asked); age < term {
			if age > term/2 && g.renewed.Swap(last) != last { // in time, so that nobody waits under load
				g.want()
			}
			return true
		}
	}
	r := g.next.Load()
	g.want()
	if !g.Edge.Led() {
		return false
	}
	select {
	case <-r.done:
		return r.answered
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return false
}

func (g *Guard) want() {
	select {
	case g.wanted <- struct{}{}:
	default: // it is wanted already
	}
}

// RunRounds confirms the copy for those who call, until ctx ends, and returns its error.
func (g *Guard) RunRounds(ctx context.Context) error {
	defer time.AfterFunc(firstPatience, g.endFirst).Stop()
	g.want()
	for again := (<-chan time.Time)(nil); ; {
		select {
		case <-g.wanted:
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		}
		r := g.next.Swap(newRound())
		r.asked = time.Now()
		g.running.Store(r)
		limited, cancel := context.WithTimeout(ctx, roundMax)
		_, err := g.latest(limited)
		cancel()
		r.answered, r.ended, again = err == nil, time.Now(), nil
		g.last.Store(r)
		g.running.Store(nil)
		close(r.done)
		if r.answered {
			g.endFirst()
		} else {
			again = time.After(refreshPause - time.Since(r.asked))
		}
		g.storeless.Store(!r.answered && !g.askStore(ctx, roundMax))
	}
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
			return g.latest(ctx)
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
