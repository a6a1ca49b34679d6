// Package hashcheck detects a store whose state differs from that of the other members.
//
// A comparison covers the positions of the stores and one hash.
//
//   - At one log index, all stores have the same revision, compact revision and chained hash. Neither revision ever
//     decreases, so stores at different indexes can disagree too.
//   - The chained hash of a revision covers the previous hash and the effects of all commands since. If two stores have
//     the same hash at a revision, they have applied the whole log up to that revision identically.
//   - The hash of all keys also detects keys that changed after they were written. Computing it reads the whole store,
//     so it replaces the chained hash only at a longer interval.
//
// No hash detects a lease, user or role that changed after it was written, until it affects a command.
//
// Each store queries its peers and decides only about itself. If a majority of all members contradicts the store, Run
// returns ErrDiverged, and the store fences itself. If all members respond and no majority agrees, the correct state is
// unknown, and Run calls Undecided.
//
// The package starts no goroutine.
package hashcheck

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// ErrDiverged is returned by Run for a store that a majority contradicts.
var ErrDiverged = errors.New("the store's hash or revision differs from that of the majority of members")

// Position is the state of a store after a log entry.
type Position struct {
	Index             uint64
	Revision, Compact int64
	// Chain is the chained hash of all commands up to Index.
	Chain uint64
}

// contradicts reports whether p and o cannot result from the same log.
func (p Position) contradicts(o Position) bool {
	if p.Index > o.Index {
		p, o = o, p
	}
	if p.Index < o.Index {
		return p.Revision > o.Revision || p.Compact > o.Compact
	}
	return p.Revision != o.Revision || p.Compact != o.Compact || p.Chain != o.Chain
}

// Hash is the hash of one revision. It is zero if the store has not reached that revision, or has compacted it.
type Hash struct {
	Revision int64
	// Compact is the compact revision if the hash covers it, and 0 otherwise.
	Compact int64
	Sum     uint64
}

// Answer is one store's part of a comparison. All answers belong to the same log.
type Answer struct {
	// Positions has one position of a peer. For the local store it has one from before the peers were asked, and one from
	// afterwards. Together they bound the revision of a peer at any index between them.
	Positions []Position
	Hash      Hash
}

// contradicts reports whether a and o prove that their stores differ.
func (a Answer) contradicts(o Answer) bool {
	if a.Hash.Revision == o.Hash.Revision && a.Hash.Compact == o.Hash.Compact && a.Hash.Sum != o.Hash.Sum {
		return true
	}
	return slices.ContainsFunc(a.Positions, func(p Position) bool { return slices.ContainsFunc(o.Positions, p.contradicts) })
}

// Round holds the answers of one comparison.
type Round struct {
	Own Answer
	// Others omits the stores that do not respond or do not serve. Members counts all members.
	Others  []Answer
	Members int
}

// Comparer compares one store with its peers.
type Comparer struct {
	// ChainEvery and KeysEvery are the intervals of the two comparisons; 0 is never.
	ChainEvery, KeysEvery time.Duration
	Clock                 clock.Clock
	Log                   *slog.Logger
	// Collect queries all stores for the hash of the local store's latest revision. keys selects the hash of all keys.
	Collect func(ctx context.Context, keys bool) (Round, error)
	// Undecided is called when no majority agrees.
	Undecided func(ctx context.Context) error
}

// Run compares until ctx ends, or the store has diverged.
func (c *Comparer) Run(ctx context.Context) error {
	chain, stopChain := c.ticker(c.ChainEvery)
	defer stopChain()
	keys, stopKeys := c.ticker(c.KeysEvery)
	defer stopKeys()
	for {
		all := false
		select {
		case <-chain:
		case <-keys:
			all = true
		case <-ctx.Done():
			return nil
		}
		if err := c.compare(ctx, all); errors.Is(err, ErrDiverged) {
			return err
		} else if err != nil && ctx.Err() == nil {
			c.Log.Info("comparing hashes with the other stores failed; retrying after the interval", "keys", all, "err", err)
		}
	}
}

func (c *Comparer) ticker(d time.Duration) (<-chan time.Time, func()) {
	if d <= 0 {
		return nil, func() {}
	}
	t := c.Clock.Ticker(d)
	return t.C(), t.Stop
}

func (c *Comparer) compare(ctx context.Context, keys bool) error {
	r, err := c.Collect(ctx, keys)
	if err != nil {
		return err
	}
	switch judge(r) {
	case diverged:
		c.Log.Error("store hash differs from the majority; fencing the store", "own", r.Own, "others", r.Others)
		return ErrDiverged
	case undecided:
		c.Log.Error("store hashes differ and no majority agrees; raising the CORRUPT alarm, which blocks all writes", "own", r.Own, "others", r.Others)
		return c.Undecided(ctx)
	}
	return nil
}

type verdict int

const (
	unsuspicious verdict = iota
	diverged
	undecided
)

// judge decides about the local store. Only a proven contradiction counts against a store.
func judge(r Round) verdict {
	var dissenters []Answer
	for _, a := range r.Others {
		if a.contradicts(r.Own) {
			dissenters = append(dissenters, a)
		}
	}
	all := append(slices.Clip(r.Others), r.Own)
	switch {
	case len(dissenters) == 0:
		return unsuspicious
	case hasMajority(dissenters, r.Members):
		return diverged
	case len(all) < r.Members, hasMajority(all, r.Members): // a silent member, the other stores or a later round decides
		return unsuspicious
	}
	return undecided
}

// hasMajority reports whether one of the answers is consistent with so many of them that they are a majority of the members.
func hasMajority(answers []Answer, members int) bool {
	return slices.ContainsFunc(answers, func(a Answer) bool {
		return len(slices.DeleteFunc(slices.Clone(answers), a.contradicts)) > members/2
	})
}
