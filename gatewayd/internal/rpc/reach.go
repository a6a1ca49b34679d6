package rpc

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/store"
)

// CanServe reports whether a store confirms within the request timeout that it reaches floor.
func (e *Edge) CanServe(ctx context.Context, floor store.Floor) bool {
	limited, cancel := e.Limit(ctx)
	defer cancel()
	return e.StoreReaches(limited, floor)
}

// WhileServable returns the context for a wait at a store that needs floor. As in etcd, the store may take as long as the
// client waits. After each request timeout, the context ends if no store can serve floor.
func (e *Edge) WhileServable(ctx context.Context, floor store.Floor) (context.Context, context.CancelFunc) {
	watched, cancel := context.WithCancel(ctx)
	watchdog := time.AfterFunc(e.RequestTimeout(), func() {
		for watched.Err() == nil && e.CanServe(watched, floor) {
			_ = clock.Sleep(watched, e.RequestTimeout()) // it fails only if watched has ended
		}
		cancel()
	})
	return watched, func() {
		watchdog.Stop()
		cancel()
	}
}
