package guard

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/auth"
)

// The bus may be late by any time, and a change of permissions makes no revision that
// a floor would notice. So before the copy allows what no store sees, a store confirms it.
// As with read indexes, one question is under way, and the next is for all who came meanwhile.

// round is one such question.
type round struct {
	done     chan struct{}
	answered bool // set before done closes
}

func newRound() *round { return &round{done: make(chan struct{})} }

// Confirm makes the copy as new as a store's users and roles were when it was called, and
// tells whether that worked. It asks nobody while the copy says that auth is off, and
// fails at once from a round without an answer until stores are back.
func (g *Guard) Confirm(ctx context.Context) bool {
	if !g.Enabled() {
		return true
	}
	if g.unanswered.Load() {
		return false
	}
	r := g.next.Load()
	select {
	case g.wanted <- struct{}{}:
	default: // it is wanted already
	}
	select {
	case <-r.done:
		return r.answered
	case <-ctx.Done():
		return false
	}
}

// RunRounds asks what Confirm waits for until ctx ends, and returns its error.
func (g *Guard) RunRounds(ctx context.Context) error {
	for {
		var again <-chan time.Time
		if g.unanswered.Load() {
			again = time.After(refreshPause)
		}
		select {
		case <-g.wanted:
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		}
		r := g.next.Swap(newRound())
		_, err := g.refreshSoon(ctx)
		r.answered = err == nil
		g.unanswered.Store(!r.answered)
		close(r.done)
	}
}

// confirmed is the copy, confirmed if a store answers. If none does the copy decides, as
// does a member of etcd that is cut off.
func (g *Guard) confirmed(ctx context.Context) (*auth.State, error) {
	g.Confirm(ctx)
	return g.copied(ctx)
}
