// Package hashcheck detects a store whose state differs from that of the other members.
//
// It compares two hashes, each at its own interval:
//
//   - The chained hash. Each revision's hash covers the previous hash and the effects of all commands
//     since. If two stores have the same hash at a revision, they have applied the whole log up to that
//     revision identically.
//   - The hash of all keys. It also detects rows that changed after they were written. Computing it
//     reads the whole store, so its interval is longer.
//
// Each store requests the hashes of its peers and decides only about itself. If a majority of all
// members agrees on a different hash, Run returns ErrDiverged, and the store fences itself. If all
// members respond and no majority agrees, the correct state is unknown, and Run calls Undecided.
//
// The package starts no goroutine.
package hashcheck

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// ErrDiverged is returned by Run for a store that a majority contradicts.
var ErrDiverged = errors.New("the store's hash differs from that of the majority of members")

// Answer is what a store says about a revision.
type Answer struct {
	Epoch    uint64
	Revision int64
	// Compact is part of what is compared when keys are.
	Compact int64
	Hash    uint64
}

// Comparer of one store.
type Comparer struct {
	// ChainEvery and KeysEvery are the intervals of the two comparisons; 0 is never.
	ChainEvery, KeysEvery time.Duration
	Clock                 clock.Clock
	Log                   *slog.Logger
	// Own answers for the latest revision, and Others for the same one; those that
	// cannot are left out. Members counts all, the own one too.
	Own    func(ctx context.Context, keys bool) (Answer, error)
	Others func(ctx context.Context, revision int64, keys bool) (answers []Answer, members int, err error)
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
	own, err := c.Own(ctx, keys)
	if err != nil {
		return err
	}
	others, members, err := c.Others(ctx, own.Revision, keys)
	if err != nil {
		return err
	}
	switch judge(own, others, members) {
	case diverged:
		c.Log.Error("store hash differs from the majority; fencing the store", "revision", own.Revision, "hash", own.Hash, "others", others)
		return ErrDiverged
	case undecided:
		c.Log.Error("store hashes differ and no majority agrees; raising the CORRUPT alarm, which blocks all writes", "revision", own.Revision, "hash", own.Hash, "others", others)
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

// judge looks at what stores say about one revision.
func judge(own Answer, others []Answer, members int) verdict {
	votes := map[uint64]int{own.Hash: 1}
	heard := 1
	for _, o := range others {
		if o.Epoch == own.Epoch && o.Revision == own.Revision && o.Compact == own.Compact {
			votes[o.Hash]++
			heard++
		}
	}
	if len(votes) == 1 {
		return unsuspicious
	}
	for hash, n := range votes {
		if n > members/2 {
			if hash == own.Hash {
				return unsuspicious // the others find out for themselves
			}
			return diverged
		}
	}
	if heard < members {
		return unsuspicious // who is missing may decide it
	}
	return undecided
}
