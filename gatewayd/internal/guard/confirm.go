package guard

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// The bus and a store may be late by any time, and a change of users makes no revision that
// a floor would notice. So the copy is held on a lease (Gray and Cheriton, Leases, 1989): it is
// good for a term from when a linearizable read of it was asked, and a change is acknowledged
// a term after it was applied. Who calls after that meets it at every gateway.
//
// As with read indexes, one question is under way, and the next is for all who came meanwhile.
// A gateway that nobody calls asks nothing.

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
	// renewalPatience is less, since a lease runs out meanwhile.
	renewalPatience = 250 * time.Millisecond
)

// round is one question.
type round struct {
	done chan struct{}
	// Set before done closes:
	asked    time.Time
	answered bool
}

func newRound() *round { return &round{done: make(chan struct{})} }

// confirm tells whether the copy has every change that was acknowledged before the call. It does
// not wait while no leader is known, nor from a round without an answer until one has one.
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
	if g.Edge.Leaderless() {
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
	for again := (<-chan time.Time)(nil); ; {
		select {
		case <-g.wanted:
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		}
		r := g.next.Swap(newRound())
		r.asked = time.Now()
		limited, cancel := context.WithTimeout(ctx, roundMax)
		_, err := g.latest(limited)
		cancel()
		r.answered, again = err == nil, nil
		g.last.Store(r)
		close(r.done)
		if !r.answered { // a store may still know better than the bus
			again = time.After(refreshPause - time.Since(r.asked))
			limited, cancel := context.WithTimeout(ctx, refreshPause)
			_, _ = g.refresh(limited, store.Floor{}) // else the copy stays
			cancel()
		}
	}
}

// confirmed is the copy, confirmed if a quorum answers. If none does, a call that needs one
// anyway waits for it and fails without; for others the copy decides, as does a member of etcd
// that is cut off.
func (g *Guard) confirmed(ctx context.Context, needsQuorum bool) (*auth.State, error) {
	if !g.confirm(ctx, roundMax) && needsQuorum && g.Enabled() {
		return g.latest(ctx)
	}
	return g.copied(ctx)
}
