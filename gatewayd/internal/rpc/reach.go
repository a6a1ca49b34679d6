package rpc

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/store"
)

// CanServe reports whether a store confirms within the request timeout that it reaches floor.
func (e *Edge) CanServe(ctx context.Context, floor store.Floor) bool {
	limited, cancel := e.Limit(ctx)
	defer cancel()
	return e.StoreReaches(limited, floor)
}

// WhileServable returns the context for a wait at a store that needs floor. As in etcd, the store may take as long as the
// client waits. The context ends after a request timeout in which no store has confirmed that it can serve floor.
func (e *Edge) WhileServable(ctx context.Context, floor store.Floor) (context.Context, context.CancelFunc) {
	return e.WhileProgressing(ctx, floor, func() bool { return false })
}

// WhileProgressing is WhileServable for a wait with several steps. progressed reports whether there was a step since its
// last call, which counts as a confirmation.
func (e *Edge) WhileProgressing(ctx context.Context, floor store.Floor, progressed func() bool) (context.Context, context.CancelFunc) {
	watched, cancel := context.WithCancel(ctx)
	interval := e.RequestTimeout() / 2 // two checks, because a late heartbeat of a busy store can fail one
	watchdog := time.AfterFunc(interval, func() {
		defer cancel()
		confirmed := time.Now().Add(-interval)
		for watched.Err() == nil {
			if progressed() || e.CanServe(watched, floor) || progressed() {
				confirmed = time.Now()
			} else if time.Since(confirmed) >= 2*interval {
				return
			}
			_ = clock.Sleep(watched, interval) // it fails only if watched has ended
		}
	})
	return watched, func() {
		watchdog.Stop()
		cancel()
	}
}
