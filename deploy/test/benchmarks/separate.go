package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// The scenarios of this file send all requests to separate gateways, one for each API server.
const (
	// uncachedKeys random objects are 2.5 times separateCacheBytes, the cache of each gateway.
	uncachedKeys       = 20_000
	separateCacheBytes = 64 << 20
	uncachedGetClients = 100
	// feedPods is the number of pods that the feed scenario updates.
	feedPods = 2000
)

const (
	uncachedPagesTitle = "beyond the gateways' caches: pages of 500, 4 clients"
	uncachedGetsTitle  = "beyond the gateways' caches: gets, 100 clients"
	largeUpdatesTitle  = "through gateways: updates of random 8 KiB, 200 clients"
)

var (
	uncachedPagesFigures = []score{
		{workload: uncachedPagesTitle, measure: "pages per second", higherIsBetter: true},
		{workload: uncachedPagesTitle, measure: "members' CPU, µs per page", againstMember: true},
		{workload: uncachedPagesTitle, measure: "CPU of all processes, µs per page", againstMember: true},
	}
	uncachedGetsFigures = []score{
		{workload: uncachedGetsTitle, measure: "gets per second", higherIsBetter: true},
		{workload: uncachedGetsTitle, measure: "members' CPU, µs per get", againstMember: true},
		{workload: uncachedGetsTitle, measure: "CPU of all processes, µs per get", againstMember: true},
	}
	largeUpdatesFigures = []score{
		{workload: largeUpdatesTitle, measure: "updates per second", higherIsBetter: true},
		{workload: largeUpdatesTitle, measure: "members' CPU, µs per update"},
		{workload: largeUpdatesTitle, measure: "CPU of all processes, µs per update"},
	}
	feedFigures = []score{{workload: "change feed: 500 updates of pods per second", measure: "bytes to each gateway per update"}}
)

func (t *trial) uncachedKeys() int { return uncachedKeys / t.card.shrink }

func runUncachedPagesScenario(ctx context.Context, t *trial) []float64 {
	return t.readUncached(ctx, listClients, readAnyPage(t.uncachedKeys()))
}

func runUncachedGetsScenario(ctx context.Context, t *trial) []float64 {
	return t.readUncached(ctx, uncachedGetClients, getAnyPod(t.uncachedKeys()))
}

// readUncached measures a read of random objects, after a warm-up that fills the caches.
func (t *trial) readUncached(ctx context.Context, clients int, read operation) []float64 {
	loaded := randomObjects.preload(ctx, t, t.connectAPIServers(), t.uncachedKeys())
	at, _ := t.connectGateways(ctx)
	t.settle(ctx, &loaded)
	t.runAt(ctx, at, bench.Config{Clients: clients, Duration: t.card.duration / 3}, read)
	return t.rateAndCPU(ctx, at, bench.Config{Clients: clients}, read)
}

// readAnyPage reads a page from a random pod. It does not start in the last namespaces, so every page is full.
// keys must be a multiple of podNamespaces.
func readAnyPage(keys int) operation {
	perNamespace := keys / podNamespaces
	namespaces := podNamespaces - 1 - pageKeys/perNamespace
	return func(ctx context.Context, l *bench.Load, worker int) error {
		from := podKey(rand.IntN(perNamespace)*podNamespaces + rand.IntN(namespaces))
		page, err := l.Client(worker).Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix)), clientv3.WithLimit(pageKeys))
		if err == nil && len(page.Kvs) != pageKeys {
			return fmt.Errorf("the page from %s has %d keys, want %d", from, len(page.Kvs), pageKeys)
		}
		return err
	}
}

func runLargeUpdatesScenario(ctx context.Context, t *trial) []float64 {
	randomObjects.preload(ctx, t, t.connectAPIServers(), t.uncachedKeys())
	at, _ := t.connectGateways(ctx)
	if t.err != nil {
		return nil
	}
	stop := t.watchAndCompact(ctx, at, podPrefix)
	defer stop()
	t.pause(ctx)
	return t.rateAndCPU(ctx, at, unlimitedUpdates, randomObjects.updateAny(t.uncachedKeys()))
}

// runFeedScenario updates pods through the first gateway, and counts the bytes that the other gateways receive.
// Those gateways serve only one watch each, so nearly all of these bytes are the change feed.
func runFeedScenario(ctx context.Context, t *trial) []float64 {
	generatedPods.preload(ctx, t, t.connectAPIServers(), feedPods)
	at, gateways := t.connectGateways(ctx)
	if t.err != nil {
		return nil
	}
	stop := t.watchAndCompact(ctx, at, podPrefix)
	defer stop()
	t.pause(ctx)
	watching := gateways[1:]
	before := t.bytesRead(watching)
	r := t.runAt(ctx, &bench.Target{Clients: at.Clients[:1]}, steadyUpdates, generatedPods.updateAny(feedPods))
	return []float64{float64(t.bytesRead(watching)-before) / float64(len(watching)) / float64(r.Ops)}
}

// connectGateways returns a target with one connection for each API server, and the processes that serve it.
// It adds a gateway for each API server to compact members, except in the member column. etcd's members serve directly.
func (t *trial) connectGateways(ctx context.Context) (*bench.Target, []front) {
	fronts := t.memberFronts()
	switch {
	case t.cluster.Kind() == harness.Split:
		for i := range fronts {
			fronts[i].process = fmt.Sprint(splitGatewayPrefix, i+1)
		}
	case t.cluster.Kind() == harness.Compact && !t.direct:
		fronts = make([]front, apiServers)
		for i := 0; i < len(fronts) && t.err == nil; i++ {
			fronts[i], t.err = t.addFront(ctx)
		}
	}
	if t.err != nil {
		return nil, nil
	}
	return t.connectAPIServersTo(fronts), fronts
}

// rateAndCPU runs a workload. It returns the operations per second, and the microseconds of CPU per operation of the
// members and of all processes.
func (t *trial) rateAndCPU(ctx context.Context, at *bench.Target, cfg bench.Config, op operation) []float64 {
	before := t.membersCPU()
	r := t.runAt(ctx, at, cfg, op)
	return []float64{bench.PerSecond(r.Sample), bench.Micros(t.membersCPU()-before) / float64(r.Ops), r.cpuMicrosPerOp()}
}

// bytesRead returns the bytes that some processes have read since they started.
func (t *trial) bytesRead(fronts []front) (total int64) {
	all, err := t.cluster.Activities()
	t.err = errors.Join(t.err, err)
	for _, f := range fronts {
		total += all[f.process].ReadBytes
	}
	return total
}
