package mvcc

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// Limits of a Retention.
const (
	// retentionIdle is the time that gateways have to begin their first read, and each further one.
	retentionIdle = 2 * time.Second
	// handoverIdle is the time that a client has to log in and to resume its watchers at another gateway.
	handoverIdle = 5 * time.Second
	// retentionMax limits the delay of one purge, because a read can depend on a slow client.
	retentionMax  = time.Minute
	retentionPoll = 100 * time.Millisecond
)

// Retention delays a purge while gateways read events that the change feed has omitted, or that watchers have missed while
// they moved to another gateway. etcd gives an up-to-date watcher its events before it applies the next command, so a
// compaction must not take them away. The zero value delays nothing. It is safe for concurrent use.
type Retention struct {
	mu        sync.Mutex
	through   int64 // the last revision whose events were omitted
	readers   int
	idleAt    time.Time
	handovers []handover // oldest first
}

// handover describes moving watchers, which need the revisions after through.
type handover struct {
	through int64
	idleAt  time.Time
}

// Handover records that watchers are moving, and have had their events up to a revision.
func (r *Retention) Handover(through int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.handovers = slices.DeleteFunc(r.handovers, func(h handover) bool { return now.After(h.idleAt) || h.through >= through })
	r.handovers = append(r.handovers, handover{through, now.Add(handoverIdle)})
}

// Begin records that the change feed omits events up to a revision.
func (r *Retention) Begin(through int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.through, r.idleAt = through, time.Now().Add(retentionIdle)
}

// Hold records a read of the history from a revision on, until release is called. A read that begins after the omitted
// events delays nothing, unless watchers are moving. It then counts as a part of their hand-over.
func (r *Retention) Hold(from int64) (release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if from > r.through && !r.handingOver(math.MaxInt64) {
		return func() {}
	}
	r.readers++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.readers, r.idleAt = r.readers-1, time.Now().Add(retentionIdle)
	}
}

// Wait returns when a purge up to a compact revision may begin. It fails only if ctx ends.
func (r *Retention) Wait(ctx context.Context, compact int64) error {
	for began := time.Now(); r.held(compact) && time.Since(began) < retentionMax; {
		if err := clock.Sleep(ctx, retentionPoll); err != nil {
			return err
		}
	}
	return nil
}

func (r *Retention) held(compact int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.readers > 0 || time.Now().Before(r.idleAt) || r.handingOver(compact)
}

// handingOver reports whether moving watchers may need a revision up to the given one. The caller holds the lock.
func (r *Retention) handingOver(revision int64) bool {
	return slices.ContainsFunc(r.handovers, func(h handover) bool { return h.through < revision && time.Now().Before(h.idleAt) })
}
