package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/test/benchmarks/pods"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	apiServers         = 3 // each has one connection and one watch
	listClients        = 4
	pageKeys           = 500
	compactionInterval = 10 * time.Second
	preloadClients     = 100
)

var (
	steadyUpdates    = bench.Config{Conns: apiServers, Clients: 50, Rate: 500}
	unlimitedUpdates = bench.Config{Conns: apiServers, Clients: 200}
)

// dataset generates numbered objects under podPrefix.
type dataset struct {
	key   func(n int) string
	value func(n, version int) string
}

var (
	randomObjects = dataset{podKey, func(int, int) string { return randomValue(8 << 10) }}
	generatedPods = dataset{pods.Key, func(n, version int) string { return string(pods.Encode(n, version)) }}
)

const (
	steadyPodsTitle = "pods: 500 updates per second, 50 clients"
	podPagesTitle   = "pods: pages of 500, 4 clients"
)

var podsFigures = []score{
	{workload: steadyPodsTitle, measure: "CPU, µs per update"},
	{workload: steadyPodsTitle, measure: "p99, ms"},
	{workload: steadyPodsTitle, measure: "memory, MiB"},
	{workload: "pods: updates, 200 clients", measure: "updates per second", higherIsBetter: true},
	{workload: podPagesTitle, measure: "pages per second", higherIsBetter: true},
	{workload: podPagesTitle, measure: "CPU, ms per page"},
	{workload: podPagesTitle, measure: "memory, MiB"},
	{workload: "pods: after these loads", measure: "data directories, MiB"},
}

// runPodsScenario updates and lists generated pods while they are watched and compacted.
func runPodsScenario(ctx context.Context, t *trial) []float64 {
	keys, at := t.card.objects, t.connectAPIServers()
	if generatedPods.preload(ctx, t, at, keys); t.err != nil {
		return nil
	}
	stop := t.watchAndCompact(ctx, at, podPrefix)
	phase := func(cfg bench.Config, op operation) reading {
		t.resetMemoryPeaks()
		return t.runAt(ctx, at, cfg, op)
	}
	t.pause(ctx)
	steady := phase(steadyUpdates, generatedPods.updateAny(keys))
	unlimited := phase(unlimitedUpdates, generatedPods.updateAny(keys))
	t.pause(ctx)
	var listers [listClients]lister
	pages := phase(bench.Config{Clients: listClients}, func(ctx context.Context, l *bench.Load, worker int) error {
		return listers[worker].readPage(ctx, l.Client(worker), keys)
	})
	stop()
	return []float64{
		steady.cpuMicrosPerOp(), steady.p99Millis(), steady.memoryMiB(), bench.PerSecond(unlimited.Sample),
		bench.PerSecond(pages.Sample), pages.cpuMicrosPerOp() / 1000, pages.memoryMiB(), t.dataMiB(),
	}
}

// connectAPIServers returns a target with one connection to a member for each API server.
func (t *trial) connectAPIServers() *bench.Target { return t.connectAPIServersTo(t.memberFronts()) }

// connectAPIServersTo returns a target with one connection for each API server. The connections use the fronts in turn.
func (t *trial) connectAPIServersTo(fronts []front) *bench.Target {
	at := bench.TargetOf(t.cluster)
	for i := range apiServers {
		client, err := t.connect(fronts[i%len(fronts)].endpoint)
		at.Clients, t.err = append(at.Clients, client), errors.Join(t.err, err)
	}
	return at
}

// watchAndCompact watches a prefix on each connection and compacts periodically, until stop is called.
func (t *trial) watchAndCompact(ctx context.Context, at *bench.Target, prefix string) (stop func()) {
	return t.watch(ctx, at, prefix, func(ctx context.Context) error { return compactPeriodically(ctx, at.Clients[0]) })
}

// watch watches a prefix on each connection and runs the other tasks, until stop is called.
func (t *trial) watch(ctx context.Context, at *bench.Target, prefix string, others ...func(context.Context) error) (stop func()) {
	running, cancel := context.WithCancel(ctx)
	var background errgroup.Group
	for _, client := range at.Clients {
		background.Go(func() error { return t.watchPrefix(running, client, prefix) })
	}
	for _, task := range others {
		background.Go(func() error { return task(running) })
	}
	return func() {
		cancel()
		t.err = errors.Join(t.err, background.Wait())
	}
}

// preload writes the first keys once each, one per request as Kubernetes does. Transactions of many puts would
// inflate the memory of etcd, which keeps thousands of log entries whatever their size.
func (d dataset) preload(ctx context.Context, t *trial, at *bench.Target, keys int) reading {
	var taken atomic.Int64
	return t.runAt(ctx, at, bench.Config{Conns: apiServers, Clients: preloadClients, Total: keys}, func(ctx context.Context, l *bench.Load, worker int) error {
		n := int(taken.Add(1)) - 1
		_, err := l.Client(worker).Put(ctx, d.key(n), d.value(n, 0))
		return err
	})
}

// updateAny updates a random key as Kubernetes does: a get, then a put if the key is unchanged.
func (d dataset) updateAny(keys int) operation {
	return func(ctx context.Context, l *bench.Load, worker int) error {
		n := rand.IntN(keys)
		client, key := l.Client(worker), d.key(n)
		old, err := getExisting(ctx, client, key)
		if err != nil {
			return err
		}
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", old.Kvs[0].ModRevision)
		_, err = client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, d.value(n, int(old.Kvs[0].Version)))).Commit()
		return err
	}
}

// lister reads all of podPrefix in pages, at the revision of the first page, and then starts again.
type lister struct {
	after    string // appended to podPrefix, it is the start of the next page
	revision int64
	received int
}

func (l *lister) readPage(ctx context.Context, client *clientv3.Client, keys int) error {
	page, err := client.Get(ctx, podPrefix+l.after,
		clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix)), clientv3.WithLimit(pageKeys), clientv3.WithRev(l.revision))
	if err != nil {
		return err
	}
	if l.revision == 0 {
		l.revision = page.Header.Revision
	}
	l.received += len(page.Kvs)
	switch {
	case page.More && len(page.Kvs) > 0:
		l.after = string(page.Kvs[len(page.Kvs)-1].Key[len(podPrefix):]) + "\x00"
	case l.received != keys:
		return fmt.Errorf("a list returned %d keys, want %d", l.received, keys)
	default:
		*l = lister{}
	}
	return nil
}

// watchPrefix receives events with their previous values until ctx ends.
func (t *trial) watchPrefix(ctx context.Context, client *clientv3.Client, prefix string) error {
	for {
		err := errors.New("the stream was closed")
		for resp := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV()) {
			if resp.Err() != nil {
				err = resp.Err()
			}
		}
		if !errors.Is(err, rpctypes.ErrCompacted) {
			return unlessCanceled(ctx, fmt.Errorf("watch: %w", err))
		}
		t.log.Warn("a watch fell behind a compaction and missed events; restarting it", "target", t.cluster.Kind())
	}
}

// compactPeriodically compacts to the revision of one interval ago, as Kubernetes does, until ctx ends.
func compactPeriodically(ctx context.Context, client *clientv3.Client) error {
	for compacted := int64(0); ; {
		resp, err := client.Get(ctx, podPrefix)
		if err == nil {
			err = clock.Sleep(ctx, compactionInterval)
		}
		if err == nil && resp.Header.Revision > compacted {
			compacted = resp.Header.Revision
			_, err = client.Compact(ctx, compacted)
		}
		if err != nil {
			return unlessCanceled(ctx, fmt.Errorf("compaction: %w", err))
		}
	}
}

func unlessCanceled(ctx context.Context, err error) error {
	select {
	case <-ctx.Done():
		return nil
	default:
		return err
	}
}
