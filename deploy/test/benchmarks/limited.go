package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// memberCores is the CPU limit of each member in the scenarios of this file. It is low enough for the members to be
// the bottleneck when they share two cores with the gateways and the clients.
const memberCores = 0.2

var (
	limitedPutFigures     = limitedFigures(putTitle, "puts")
	limitedUpdatesFigures = limitedFigures("updates of random 8 KiB, 200 clients", "updates")
)

func limitedFigures(load, operations string) []score {
	title := fmt.Sprintf("members of %v cores: %s", memberCores, load)
	return []score{
		{workload: title, measure: operations + " per second", higherIsBetter: true},
		{workload: title, measure: "members' CPU, ms per second"},
		{workload: title, measure: "CPU of gateways and NATS, ms per second"},
	}
}

func runLimitedPutScenario(ctx context.Context, t *trial) []float64 {
	_, fronts := t.connectGateways(ctx)
	at := bench.TargetOf(t.cluster)
	at.Endpoints = nil
	for _, f := range fronts {
		at.Endpoints = append(at.Endpoints, f.endpoint)
	}
	return t.runLimited(ctx, at, manyClients, putAnyPod)
}

func runLimitedUpdatesScenario(ctx context.Context, t *trial) []float64 {
	loaded := randomObjects.preload(ctx, t, t.connectAPIServers(), t.uncachedKeys())
	at, _ := t.connectGateways(ctx)
	t.settle(ctx, &loaded) // deferred work would use up the quota
	if t.err != nil {
		return nil
	}
	stop := t.watchAndCompact(ctx, at, podPrefix)
	defer stop()
	return t.runLimited(ctx, at, unlimitedUpdates, randomObjects.updateAny(t.uncachedKeys()))
}

// runLimited limits each member to memberCores, and runs a workload. It returns the values of limitedFigures.
func (t *trial) runLimited(ctx context.Context, at *bench.Target, cfg bench.Config, op operation) []float64 {
	var limited []string
	for n := 1; n <= t.card.Members && t.err == nil; n++ {
		processes := memberProcesses(t.cluster.Kind(), n)
		limited = append(limited, processes...)
		t.err = t.cluster.LimitCPU(memberCores, processes...)
	}
	before, errBefore := t.cluster.CPU()
	began := time.Now()
	r := t.runAt(ctx, at, cfg, op)
	after, errAfter := t.cluster.CPU()
	seconds := time.Since(began).Seconds()
	t.err = errors.Join(t.err, errBefore, errAfter)
	var members, others float64
	for process, used := range after {
		millisPerSecond := bench.Micros(used-before[process]) / 1000 / seconds
		if slices.Contains(limited, process) {
			members += millisPerSecond
		} else {
			others += millisPerSecond
		}
	}
	return []float64{bench.PerSecond(r.Sample), members, others}
}

// memberProcesses returns the names of the processes of the nth member, counted from 1.
func memberProcesses(kind harness.Kind, n int) []string {
	if kind == harness.Split {
		return []string{fmt.Sprint("consensusd-", n), fmt.Sprint("stored-", n), fmt.Sprint("leased-", n)}
	}
	return []string{fmt.Sprint("m", n)}
}
