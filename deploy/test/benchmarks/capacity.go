package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

const (
	// capacityCores is the CPU limit of each gateway. It lets four gateways, the members and the clients share two cores.
	capacityCores = 0.2
	capacityKeys  = 10_000
	// capacityWarmPasses is how often each key is read to fill a gateway's cache.
	capacityWarmPasses = 4
	// Each gateway has capacityReaders concurrent gets on capacityReadConns connections.
	capacityReaders   = 400
	capacityReadConns = 4
	// Each gateway has capacityWatchConns connections, each with one watcher of that gateway's prefix.
	capacityWatchConns = 1000
	// capacityDialers is the number of connections that are opened at a time.
	capacityDialers = 16
)

var capacityGateways = []int{1, 2, 4}

func capacityFigures() (figures []score) {
	for _, n := range capacityGateways {
		title := fmt.Sprintf("gateways or proxies of %v cores: %d", capacityCores, n)
		for _, what := range []string{"serializable gets", "linearizable gets", "events"} {
			figures = append(figures,
				score{workload: title, measure: what + " per second", higherIsBetter: true},
				score{workload: title, measure: "members' CPU during " + what + ", ms per second"})
		}
	}
	return figures
}

// capacityTrial holds the clients of the gateways that have been started.
type capacityTrial struct {
	*trial
	keys      int
	watchers  int                  // of each gateway
	readers   [][]*grpc.ClientConn // by gateway
	audiences []*audience          // by gateway
}

// runCapacityScenario adds gateways with a CPU limit, and saturates them with gets and then with events.
// Every gateway brings the same number of clients, and one writer that waits until all its watchers have the last event.
// So each event is one write to a socket, however the writers coincide.
func runCapacityScenario(ctx context.Context, t *trial) (values []float64) {
	c := &capacityTrial{trial: t, keys: capacityKeys / t.card.shrink, watchers: capacityWatchConns / t.card.shrink}
	loadPods(ctx, t, c.keys, podValueBytes)
	for _, gateways := range capacityGateways {
		for t.err == nil && len(c.readers) < gateways {
			t.err = c.addGateway(ctx)
		}
		readers := bench.Config{Conns: 1, Clients: gateways * capacityReaders}
		values = append(values, c.saturate(ctx, readers, 1, c.get(true))...)
		values = append(values, c.saturate(ctx, readers, 1, c.get(false))...)
		if t.proxied { // the proxy cancels a stream if a send takes 50 ms, and a CPU quota pauses it for longer
			values = append(values, math.NaN(), math.NaN())
			continue
		}
		values = append(values, c.saturate(ctx, bench.Config{Conns: 1, Clients: gateways}, c.watchers,
			func(ctx context.Context, l *bench.Load, worker int) error {
				return c.audiences[worker].publish(ctx, l.Client(worker), randomValue(podValueBytes))
			})...)
	}
	return values
}

// addGateway starts a gateway, connects its clients, fills its cache, and then limits its CPU.
func (c *capacityTrial) addGateway(ctx context.Context) error {
	f, err := c.addFront(ctx)
	if err != nil {
		return err
	}
	watchers := newAudience(fmt.Sprintf("/fleet/%d/", len(c.audiences)))
	c.audiences = append(c.audiences, watchers)
	conns := make([]*grpc.ClientConn, c.watchers)
	err = bench.Times(ctx, len(conns), capacityDialers, func(_ context.Context, n int) (err error) {
		if conns[n], err = dialUndecoded(ctx, f.endpoint); err != nil {
			return err
		}
		stream, err := watchers.openStream(ctx, conns[n])
		if err != nil {
			return err
		}
		return stream.addWatcher()
	})
	if err != nil {
		return err
	}
	c.readers = append(c.readers, conns[:capacityReadConns])
	err = bench.Times(ctx, capacityWarmPasses*c.keys, capacityReaders, func(ctx context.Context, n int) error {
		return getUndecoded(ctx, conns[0], n%c.keys, true)
	})
	return errors.Join(err, c.cluster.LimitCPU(capacityCores, f.process))
}

func (c *capacityTrial) get(serializable bool) operation {
	return func(ctx context.Context, _ *bench.Load, worker int) error {
		conn := c.readers[worker/capacityReaders][worker%capacityReadConns]
		return getUndecoded(ctx, conn, rand.IntN(c.keys), serializable)
	}
}

// getUndecoded reads the nth pod, and fails if it is missing.
func getUndecoded(ctx context.Context, conn *grpc.ClientConn, n int, serializable bool) error {
	var response undecoded
	err := conn.Invoke(ctx, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte(podKey(n)), Serializable: serializable}, &response)
	if err == nil && response.count(fieldRangeKVs) != 1 {
		return fmt.Errorf("the key %s is missing", podKey(n))
	}
	return err
}

// saturate repeats op, each of which counts perOp times. It returns the count per second, and the members' CPU in
// milliseconds per second.
func (c *capacityTrial) saturate(ctx context.Context, cfg bench.Config, perOp int, op operation) []float64 {
	before := c.membersCPU()
	r := c.run(ctx, cfg, op)
	return []float64{bench.PerSecond(r.Sample) * float64(perOp), bench.Micros(c.membersCPU()-before) / 1000 / r.Took.Seconds()}
}
