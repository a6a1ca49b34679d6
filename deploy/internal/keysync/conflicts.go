package keysync

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	concurrentWrite = "conflict with a concurrent write"
	tooLarge        = "too large for a guarded write; raise the cluster's --max-request-bytes"

	watchPollInterval = 5 * time.Millisecond
)

var errTooManyFailures = fmt.Errorf("stopped after %d failed keys", failedKeysMax)

// fail records the first reason for which a key has failed.
func (u *Undo) fail(key, reason string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.failLocked(key, reason)
}

func (u *Undo) failLocked(key, reason string) error {
	if len(u.failed) >= failedKeysMax {
		return errTooManyFailures
	}
	if u.failed[key] == "" {
		u.failed[key] = reason
	}
	return nil
}

// ListFailures lists the keys that have failed so far, and returns an error if there are any.
func (u *Undo) ListFailures() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.failed) == 0 {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(u.failed)) {
		fmt.Fprintf(u.out, "failed %q: %s\n", key, u.failed[key])
	}
	return fmt.Errorf("failed keys: %d; another run overwrites the concurrent writes among them", len(u.failed))
}

// watch records the writes of other clients until the watch ends.
func (u *Undo) watch(ctx context.Context) {
	defer close(u.watchDone)
	for resp := range u.client.Watch(ctx, u.prefix, clientv3.WithPrefix(), clientv3.WithRev(u.Before+1), clientv3.WithFragment()) {
		u.mu.Lock()
		for _, event := range resp.Events {
			key := string(event.Kv.Key)
			u.watched = event.Kv.ModRevision
			if event.Type == clientv3.EventTypeDelete && u.lostDeletes[key] {
				delete(u.lostDeletes, key)
				u.own[u.watched] = true
			}
			if !u.own[u.watched] {
				_ = u.failLocked(key, concurrentWrite) // write checks the limit
			}
		}
		u.mu.Unlock()
	}
}

// awaitWatch reports whether the watch reaches the last write of the undo.
func (u *Undo) awaitWatch(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for clock.Sleep(ctx, watchPollInterval) == nil {
		select {
		case <-u.watchDone:
			return false
		default:
		}
		u.mu.Lock()
		reached := u.watched >= u.written && len(u.lostDeletes) == 0
		u.mu.Unlock()
		if reached {
			return true
		}
	}
	return false
}
