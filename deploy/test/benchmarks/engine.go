package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

const engineTitle = "one member with small keys"

var engineFigures = []score{
	{workload: engineTitle, measure: "bulk load: CPU, µs per key"},
	{workload: engineTitle, measure: "index after the load, MiB"},
	{workload: engineTitle, measure: "idle: CPU, ms per second"},
	{workload: engineTitle, measure: "random get: CPU, µs"},
	{workload: engineTitle, measure: "random put: CPU, µs"},
	{workload: engineTitle, measure: "random put: disk, bytes"},
	{workload: engineTitle, measure: "memory, MiB"},
	{workload: engineTitle, measure: "restart after a kill, s"},
}

// runEngineScenario measures what depends on the storage engine.
func runEngineScenario(ctx context.Context, t *trial) []float64 {
	keys := t.card.loadKeys
	loaded := loadPods(ctx, t, keys, podValueBytes)
	index, err := t.cluster.IndexBytes()
	t.err = errors.Join(t.err, err)
	idle := t.idleMillis(ctx)
	gets := t.run(ctx, manyClients, getAnyPod(keys))
	puts := t.run(ctx, manyClients, func(ctx context.Context, l *bench.Load, worker int) error {
		_, err := l.Client(worker).Put(ctx, podKey(rand.IntN(keys)), randomValue(podValueBytes))
		return err
	})
	var restart time.Duration
	if t.err == nil {
		restart, t.err = timeRestart(ctx, t.cluster)
	}
	return []float64{
		bench.Micros(loaded.ServerCPU) / float64(keys), float64(index) / (1 << 20), idle, gets.cpuMicrosPerOp(),
		puts.cpuMicrosPerOp(), float64(puts.written) / float64(puts.Ops), puts.memoryMiB(), restart.Seconds(),
	}
}
