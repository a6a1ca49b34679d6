package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	migrateLoadPrefix = "/migrate/"
	// migrateLoadTimeout limits the wait for the first write to the new cluster, and for the watch's last event.
	migrateLoadTimeout = time.Minute
	migrateLoadPoll    = 10 * time.Millisecond
)

// migrateLoad puts new keys at a constant rate and watches them. Both clients have clientv3's default settings,
// and stay open during the cut-over.
type migrateLoad struct {
	writer *clientv3.Client
	puts   *pulse

	mu sync.Mutex
	// acknowledged and watched map keys to their revisions.
	acknowledged, watched map[string]int64
	// acknowledgedAt is sorted.
	acknowledgedAt []time.Time
	watchRevision  int64
	watchErr       error
}

// loadResult is what the clients saw of a migration.
type loadResult struct {
	// stopped is the longest time without an acknowledged write after the cut-over began.
	stopped                    time.Duration
	acknowledged, lost, missed int
}

func startMigrateLoad(ctx context.Context, f *fixture, rate int) (*migrateLoad, error) {
	l := &migrateLoad{writer: f.client, acknowledged: map[string]int64{}, watched: map[string]int64{}}
	watcher, err := f.connect()
	if err != nil {
		return nil, err
	}
	events := watcher.Watch(ctx, migrateLoadPrefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-events
	f.tasks.Go(func() { l.record(events) })
	l.puts = f.startPulse(ctx, rate, l.put)
	return l, nil
}

func (l *migrateLoad) put(ctx context.Context, n int) error {
	key := migrateLoadPrefix + strconv.Itoa(n)
	resp, err := l.writer.Put(ctx, key, randomValue(podValueBytes))
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged[key] = resp.Header.Revision
	l.acknowledgedAt = append(l.acknowledgedAt, time.Now())
	return nil
}

func (l *migrateLoad) record(events clientv3.WatchChan) {
	for resp := range events {
		l.mu.Lock()
		l.watchErr = errors.Join(l.watchErr, resp.Err())
		for _, e := range resp.Events {
			if e.Kv.ModRevision <= l.watchRevision {
				l.watchErr = fmt.Errorf("the watch returned revision %d after revision %d", e.Kv.ModRevision, l.watchRevision)
			}
			l.watched[string(e.Kv.Key)], l.watchRevision = e.Kv.ModRevision, e.Kv.ModRevision
		}
		l.mu.Unlock()
	}
}

// finish ends the load once the new cluster has taken writes, and compares the clients' records with that cluster.
func (l *migrateLoad) finish(ctx context.Context, cutOver time.Time) (r loadResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, migrateLoadTimeout)
	defer cancel()
	serving := time.Now()
	written := func() bool {
		return len(l.acknowledgedAt) > 0 && l.acknowledgedAt[len(l.acknowledgedAt)-1].After(serving)
	}
	if err := errors.Join(l.waitUntil(ctx, written), clock.Sleep(ctx, migrateLoadMargin)); err != nil {
		return r, fmt.Errorf("wait for a write to the new cluster: %w", err)
	}
	ended := time.Now()
	l.puts.stop()
	resp, err := l.writer.Get(ctx, migrateLoadPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return r, err
	}
	stored := map[string]int64{}
	for _, kv := range resp.Kvs {
		stored[string(kv.Key)] = kv.ModRevision
	}
	// The load is the only writer, so the cluster's revision is that of an event.
	if err := l.waitUntil(ctx, func() bool { return l.watchErr != nil || l.watchRevision >= resp.Header.Revision }); err != nil {
		return r, fmt.Errorf("wait for the watch to reach revision %d: %w", resp.Header.Revision, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return loadResult{
		stopped: longestGap(l.acknowledgedAt, cutOver, ended), acknowledged: len(l.acknowledged),
		lost: countAbsent(l.acknowledged, stored), missed: countAbsent(stored, l.watched),
	}, l.watchErr
}

// waitUntil calls done with l.mu held.
func (l *migrateLoad) waitUntil(ctx context.Context, done func() bool) (err error) {
	for ; err == nil; err = clock.Sleep(ctx, migrateLoadPoll) {
		l.mu.Lock()
		ok := done()
		l.mu.Unlock()
		if ok {
			break
		}
	}
	return err
}

// countAbsent counts the keys of want that got lacks or has at another revision.
func countAbsent(want, got map[string]int64) (n int) {
	for key, revision := range want {
		if got[key] != revision {
			n++
		}
	}
	return n
}
