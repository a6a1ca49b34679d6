package gatewayd

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/clock"
)

const (
	// stalenessCheckPause is the pause between two proofs that the cache is current.
	stalenessCheckPause = time.Second
	// stalenessMin is the lowest limit that outlasts this pause and the detection of a failed link.
	stalenessMin = 5 * time.Second
)

// staleness decides whether a gateway may serve from its cache without the cluster. See Config.StalenessMax.
type staleness struct {
	limit time.Duration
	// currentAt is a time before which the cache has all acknowledged writes, or nil.
	currentAt atomic.Pointer[time.Time]
}

// run advances currentAt whenever the cache has reached a read index. timeout limits one attempt.
func (s *staleness) run(ctx context.Context, index rpc.ReadIndexer, keys *cache.Cache, timeout time.Duration) error {
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, stalenessCheckPause) {
		asked := time.Now()
		attempt, cancel := context.WithTimeout(ctx, timeout)
		if at, _, err := index.Wait(attempt); err == nil && keys.Await(attempt, at) {
			s.currentAt.Store(&asked)
		}
		cancel()
	}
	return ctx.Err()
}

// tolerable reports whether the cache is within the limit. It is always false if run has not been called.
func (s *staleness) tolerable() bool {
	at := s.currentAt.Load()
	return at != nil && time.Since(*at) < s.limit
}
