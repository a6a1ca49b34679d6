package mvcc

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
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

// Retention delays a purge while gateways read events that the change feed has not delivered, or that watchers have missed
// while they moved to another gateway. etcd gives an up-to-date watcher its events before it applies the next command, so a
// compaction must not take them away. Events after the compact revision do not delay its purge. The zero value delays
// nothing. It is safe for concurrent use.
type Retention struct {
	// OldestFeed returns the revision that the change feeds of all gateways have reached. It must be set before the
	// first call of Unpublished.
	OldestFeed func() int64
	// unpublished is the argument of the last call of Unpublished.
	unpublished atomic.Int64

	mu       sync.Mutex
	through  int64   // the argument of the last call of Begin
	reads    []int64 // the first revision of each read in flight
	expected []expectedRead
}

// expectedRead is a read of the history from a revision on, which may begin until a deadline.
type expectedRead struct {
	from     int64
	deadline time.Time
}

// Handover records that watchers are moving, and have had their events up to a revision.
func (r *Retention) Handover(through int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expectLocked(through+1, handoverIdle)
}

// Begin records that the change feed may not deliver the events since the previous call, up to a revision.
func (r *Retention) Begin(through int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expectLocked(r.through+1, retentionIdle)
	r.through = through
}

// Unpublished records that another store publishes the events up to a revision, and that they may leave this store's ring.
// A quiet store can run far ahead of the publisher. If the publisher then fails, only the history has these events, so a
// purge waits until the gateways have received them.
func (r *Retention) Unpublished(through int64) { r.unpublished.Store(through) }

// Hold records a read of the history from a revision on, until release is called. Another read may follow it.
func (r *Retention) Hold(from int64) (release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads = append(r.reads, from)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		i := slices.Index(r.reads, from)
		r.reads = slices.Delete(r.reads, i, i+1)
		r.expectLocked(from, retentionIdle)
	}
}

// expectLocked adds an expected read. To keep the list short, it skips a read that another one covers for almost as long.
func (r *Retention) expectLocked(from int64, within time.Duration) {
	now := time.Now()
	r.expected = slices.DeleteFunc(r.expected, func(e expectedRead) bool { return now.After(e.deadline) })
	if !r.expectsLocked(from, now.Add(within-retentionPoll)) {
		r.expected = append(r.expected, expectedRead{from, now.Add(within)})
	}
}

// expectsLocked reports whether a read that needs a revision is still expected at the given time.
func (r *Retention) expectsLocked(revision int64, at time.Time) bool {
	return slices.ContainsFunc(r.expected, func(e expectedRead) bool { return e.from <= revision && at.Before(e.deadline) })
}

// Wait returns when a purge up to a compact revision may begin. It fails only if ctx ends.
func (r *Retention) Wait(ctx context.Context, compact int64) error {
	for began := time.Now(); (r.gatewayLacks(compact) || r.held(compact)) && time.Since(began) < retentionMax; {
		if err := clock.Sleep(ctx, retentionPoll); err != nil {
			return err
		}
	}
	return nil
}

// gatewayLacks reports whether a gateway has not received the unpublished events up to a compact revision.
func (r *Retention) gatewayLacks(compact int64) bool {
	needed := min(compact, r.unpublished.Load())
	return needed > 0 && r.OldestFeed() < needed
}

// held reports whether a read, in flight or expected, begins at or before a compact revision. The events of that revision
// count, because the purge removes their previous values.
func (r *Retention) held(compact int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return (len(r.reads) > 0 && slices.Min(r.reads) <= compact) || r.expectsLocked(compact, time.Now())
}
