package mvcc

import (
	"context"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// Limits of a Retention.
const (
	// retentionIdle is the time that gateways have to begin their first read, and each further one.
	retentionIdle = 2 * time.Second
	// retentionMax limits the delay of one purge, because a read can depend on a slow client.
	retentionMax  = time.Minute
	retentionPoll = 100 * time.Millisecond
)

// Retention delays a purge while gateways read events that the change feed has omitted. etcd gives an up-to-date
// watcher its events before it applies the next command, so a compaction must not take them away. The zero value
// delays nothing. It is safe for concurrent use.
type Retention struct {
	mu      sync.Mutex
	through int64 // the last revision whose events were omitted
	readers int
	idleAt  time.Time
}

// Begin records that the change feed omits events up to a revision.
func (r *Retention) Begin(through int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.through, r.idleAt = through, time.Now().Add(retentionIdle)
}

// Hold records a read of the history from a revision on, until release is called. A read that begins after the
// omitted events delays nothing.
func (r *Retention) Hold(from int64) (release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if from > r.through {
		return func() {}
	}
	r.readers++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.readers, r.idleAt = r.readers-1, time.Now().Add(retentionIdle)
	}
}

// Wait returns when a purge may begin. It fails only if ctx ends.
func (r *Retention) Wait(ctx context.Context) error {
	for began := time.Now(); r.held() && time.Since(began) < retentionMax; {
		if err := clock.Sleep(ctx, retentionPoll); err != nil {
			return err
		}
	}
	return nil
}

func (r *Retention) held() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.readers > 0 || time.Now().Before(r.idleAt)
}
