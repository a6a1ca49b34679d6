package main

import (
	"context"
	"errors"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

const (
	fleetPrefix     = "/fleet/"
	fleetValueBytes = 1 << 10
	// fleetDialers is the number of connections that are opened at a time.
	fleetDialers = 16

	// A fleet has one connection for each fleetWatchersPerConn watchers. One in fleetConnsPerJSON uses JSON.
	fleetWatchersPerConn = 20
	fleetConnsPerJSON    = 5
	fleetPutsPerSecond   = 1
	fleetWatchersMin     = fleetWatchersPerConn * fleetConnsPerJSON

	// The fan-out has a tenth of the fleet's watchers.
	fanOutShare           = 10
	fanOutWatchersPerConn = 5
	fanOutPutsPerSecond   = 5
)

var fanOutFigures = []score{
	{workload: "fan-out over gRPC", measure: "CPU, µs per event"},
	{workload: "fan-out over gRPC", measure: "memory, MiB"},
}

var fleetFigures = []score{
	{workload: "fleet", measure: "until the last watcher has an event, p50, ms"},
	{workload: "fleet", measure: "memory per gRPC connection, KiB"},
	{workload: "fleet", measure: "memory per further watcher, KiB"},
	{workload: "fleet", measure: "memory per JSON connection, KiB"},
	{workload: "fleet", measure: "memory, MiB"},
	{workload: "the fleet's JSON watchers alone", measure: "CPU, µs per event"},
}

// runFanOutScenario measures the cost of an event with many connections that have few watchers each.
func runFanOutScenario(ctx context.Context, t *trial) []float64 {
	watchers := t.card.fleetWatchers / fanOutShare
	a := newAudience(fleetPrefix)
	streams := t.connectAudience(ctx, a, t.mustClientFronts(ctx), watchers/fanOutWatchersPerConn)
	t.growAudience(ctx, a, streams, watchers)
	r := t.publish(ctx, a, fanOutPutsPerSecond)
	return []float64{r.cpuMicrosPerOp() / float64(watchers), r.memoryMiB()}
}

// runFleetScenario builds a fleet in steps, so that the memory of each step can be told apart. etcd's proxy serves no
// JSON, so JSON clients always use the members.
func runFleetScenario(ctx context.Context, t *trial) []float64 {
	conns := t.card.fleetWatchers / fleetWatchersPerConn
	jsonConns := conns / fleetConnsPerJSON
	a, fronts, members := newAudience(fleetPrefix), t.mustClientFronts(ctx), t.memberFronts()

	perJSON := t.kibPer(jsonConns, func() {
		t.err = errors.Join(t.err, bench.Times(ctx, jsonConns, fleetDialers, func(_ context.Context, n int) error {
			return a.addJSONWatcher(ctx, members[n%len(members)].endpoint)
		}))
	})
	var streams []*watchStream
	perConn := t.kibPer(conns-jsonConns, func() { streams = t.connectAudience(ctx, a, fronts, conns-jsonConns) })
	perWatcher := t.kibPer(t.card.fleetWatchers-conns, func() { t.growAudience(ctx, a, streams, t.card.fleetWatchers) })
	all := t.publish(ctx, a, fleetPutsPerSecond)

	alone := newAudience("/json" + fleetPrefix)
	t.err = errors.Join(t.err, bench.Times(ctx, jsonConns, fleetDialers, func(_ context.Context, n int) error {
		return alone.addJSONWatcher(ctx, members[n%len(members)].endpoint)
	}))
	json := t.publish(ctx, alone, fanOutPutsPerSecond)
	return []float64{all.p50Millis(), perConn, perWatcher, perJSON, all.memoryMiB(), json.cpuMicrosPerOp() / float64(jsonConns)}
}

func (t *trial) mustClientFronts(ctx context.Context) []front {
	fronts, err := t.clientFronts(ctx)
	t.err = errors.Join(t.err, err)
	return fronts
}

// connectAudience opens connections to the fronts in turn, each with one stream and one watcher.
func (t *trial) connectAudience(ctx context.Context, a *audience, fronts []front, conns int) []*watchStream {
	if t.err != nil {
		return nil
	}
	streams := make([]*watchStream, conns)
	t.err = bench.Times(ctx, conns, fleetDialers, func(_ context.Context, n int) error {
		conn, err := dialUndecoded(ctx, fronts[n%len(fronts)].endpoint)
		if err != nil {
			return err
		}
		if streams[n], err = a.openStream(ctx, conn); err != nil {
			return err
		}
		return streams[n].addWatcher()
	})
	return streams
}

// growAudience spreads further watchers over the streams, until the audience has the given number.
func (t *trial) growAudience(ctx context.Context, a *audience, streams []*watchStream, watchers int) {
	if t.err != nil {
		return
	}
	more := watchers - int(a.watchers.Load())
	t.err = bench.Times(ctx, len(streams), fleetDialers, func(_ context.Context, n int) (err error) {
		for i := n; i < more && err == nil; i += len(streams) {
			err = streams[n].addWatcher()
		}
		return err
	})
}

// publish makes puts at a rate per second, or more slowly if the audience needs longer. An operation lasts until the
// last watcher has its event.
func (t *trial) publish(ctx context.Context, a *audience, rate float64) reading {
	return t.run(ctx, bench.Config{Conns: 1, Clients: 1, Rate: rate}, func(ctx context.Context, l *bench.Load, worker int) error {
		return a.publish(ctx, l.Client(worker), randomValue(fleetValueBytes))
	})
}

// kibPer returns the growth of the servers' peak memory during add, divided by n.
func (t *trial) kibPer(n int, add func()) float64 {
	_, before, errBefore := t.footprint()
	add()
	_, after, errAfter := t.footprint()
	t.err = errors.Join(t.err, errBefore, errAfter)
	return float64(after-before) / 1024 / float64(n)
}
