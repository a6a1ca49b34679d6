package main

import (
	"context"
	"encoding/json"
	"flag"
	"maps"
	"math"
	"os"
	"runtime"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var rewrite = flag.Bool("rewrite", false, "record the measured costs as the baseline")

const baselinePath = "testdata/baseline.json"

const (
	// A cost may exceed its baseline by these factors.
	countSlack = 1.07
	cpuSlack   = 1.6
	// recordedRounds is the number of rounds whose median becomes the baseline.
	recordedRounds = 7
	// checkedRoundsMax limits the rounds of a check. Each cost must be within its baseline in one of them, because
	// other rounds may include a checkpoint or the warm-up of a cache.
	checkedRoundsMax = 10
)

// TestCostsStayWithinTheBaseline counts the allocations and the traffic of an operation. It sends one request at a time,
// so the size of a batch does not depend on the machine's speed. The transaction of 64 puts and the 100 watchers stand
// for large batches.
func TestCostsStayWithinTheBaseline(t *testing.T) {
	tier.Slow.Require(t)
	const (
		newKeys  = 1e12 // so many that no key is written twice
		readKeys = 100
	)
	eachMode(t, func(t *testing.T, m *meter) {
		for _, c := range []struct {
			workload    string
			total, keys int
		}{
			{"put", 1000, newKeys},
			{"txn-64", 200, newKeys},
			{"get", 1000, readKeys},
			{"txn-mixed", 1000, readKeys},
			{"keep-alive", 1000, 0},
			{"watch", 20_000, 0},
		} {
			cfg := bench.Config{At: bench.AtLeader, Conns: 1, Clients: 1, Watchers: 100, Total: c.total, Keys: c.keys, KeySize: 16, ValueSize: 256}
			w := bench.Workloads[c.workload]
			if c.keys == readKeys { // fill would take the new keys for these
				w.Prepare = func(ctx context.Context, l *bench.Load) error { return l.PutRevisions(ctx, readKeys, readKeys) }
			}
			t.Run(c.workload, func(t *testing.T) {
				holdToBaseline(t, countSlack, func() round { return m.count(t, cfg, w) })
			})
		}
	})
}

// TestCPUStaysWithinTheBaseline measures the CPU of the servers under 500 clients.
func TestCPUStaysWithinTheBaseline(t *testing.T) {
	tier.Large.Require(t)
	requireBaselineCores(t)
	cfg := bench.Config{At: bench.AtLeader, Conns: 10, Clients: 500, Watchers: 1000, Total: 30_000, Keys: 1000, KeySize: 8, ValueSize: 256}
	eachMode(t, func(t *testing.T, m *meter) {
		for _, name := range []string{"put", "get", "txn-mixed", "keep-alive", "watch"} {
			t.Run(name, func(t *testing.T) {
				holdToBaseline(t, cpuSlack, func() round { return m.relativeCPU(t, cfg, bench.Workloads[name]) })
			})
		}
	})
}

// TestCostsOfUncachedPagesStayWithinTheBaseline counts the allocations and the traffic of a page that a gateway reads
// from a store.
func TestCostsOfUncachedPagesStayWithinTheBaseline(t *testing.T) {
	tier.Slow.Require(t)
	// The garbage collector empties the pools of large buffers at varying times.
	const slack = 1.25
	m, pages := startUncachedPages(t)
	cfg := bench.Config{At: bench.AtLeader, Conns: 1, Clients: 1, Total: 40}
	holdToBaseline(t, slack, func() round { return m.count(t, cfg, pages) })
}

// TestCPUOfUncachedPagesStaysWithinTheBaseline measures the CPU of each daemon for the same pages.
func TestCPUOfUncachedPagesStaysWithinTheBaseline(t *testing.T) {
	tier.Large.Require(t)
	requireBaselineCores(t)
	m, pages := startUncachedPages(t)
	cfg := bench.Config{At: bench.AtLeader, Conns: 1, Clients: listClients, Total: 150}
	holdToBaseline(t, cpuSlack, func() round { return m.relativeCPU(t, cfg, pages) })
}

// startUncachedPages starts the daemons of one member with the scorecard's random objects. It returns a workload
// whose pages are larger than the gateway's cache.
func startUncachedPages(t *testing.T) (*meter, bench.Workload) {
	requireOrdinaryBuild(t)
	m := startMeter(t, harness.Options{
		Kind: harness.Split, Binaries: harness.NewBinaries(t.TempDir()), Members: 1, Env: []string{"QUARTET_GATEWAYD_CACHE_BYTES=2MiB"},
	})
	client, err := m.cluster.Client()
	must(t, err)
	defer client.Close()
	must(t, bench.PutBatches(t.Context(), client, uncachedKeys, loadPutsPerTxn, bench.Fillers, func(n int) clientv3.Op {
		return clientv3.OpPut(randomObjects.key(n), randomObjects.value(n, 0))
	}))
	return m, repeating(readAnyPage(uncachedKeys))
}

func requireBaselineCores(t *testing.T) {
	if runtime.NumCPU() != baselineCores && os.Getenv("CI") != "true" {
		t.Skip("the baseline is for two cores (taskset -c 0,1)")
	}
}

func requireOrdinaryBuild(t *testing.T) {
	if runtime.GOOS != "linux" || harness.Instrumented {
		t.Skip("the baseline is for an ordinary build on Linux")
	}
}

// eachMode runs a subtest on compact members and on separate daemons. Every member is needed for a quorum, because a
// member that may lag receives larger batches on a busy machine. Only the first of the separate gateways has clients.
func eachMode(t *testing.T, test func(*testing.T, *meter)) {
	requireOrdinaryBuild(t)
	binaries := harness.NewBinaries(t.TempDir())
	for _, options := range []harness.Options{
		{Kind: harness.Compact, Binaries: binaries, Members: 2},
		{Kind: harness.Split, Binaries: binaries, Members: 1, Gateways: 3},
	} {
		t.Run(string(options.Kind), func(t *testing.T) { test(t, startMeter(t, options)) })
	}
}

// holdToBaseline fails if a cost exceeds the test's baseline in every round. With -rewrite, it records the baseline.
func holdToBaseline(t *testing.T, slack float64, run func() round) {
	var baselines map[string]costs
	text, err := os.ReadFile(baselinePath)
	must(t, err)
	must(t, json.Unmarshal(text, &baselines))
	if *rewrite {
		baselines[t.Name()] = medianCosts(run)
		text, err = json.MarshalIndent(baselines, "", "  ")
		must(t, err)
		must(t, os.WriteFile(baselinePath, append(text, '\n'), 0o644))
		return
	}
	exceeded := maps.Clone(baselines[t.Name()])
	if len(exceeded) == 0 {
		t.Fatal("the baseline is missing; record it with -args -rewrite")
	}
	for n := 1; n <= checkedRoundsMax && len(exceeded) > 0; n++ {
		r := run()
		for _, name := range slices.Sorted(maps.Keys(exceeded)) {
			cost, ok := r.costs[name]
			if !ok {
				t.Fatalf("%s was not measured", name)
			}
			limit := exceeded[name]*slack + r.noise[name]
			t.Logf("round %d: %s: %.2f, baseline %.2f, limit %.2f", n, name, cost, exceeded[name], limit)
			if cost <= limit {
				delete(exceeded, name)
			}
		}
	}
	if len(exceeded) > 0 {
		t.Errorf("these costs have risen: %q; if that is intended, record them with -args -rewrite", slices.Sorted(maps.Keys(exceeded)))
	}
}

// medianCosts returns the median of each cost over recordedRounds, with two decimals.
func medianCosts(run func() round) costs {
	all := make(map[string][]float64)
	for range recordedRounds {
		for name, cost := range run().costs {
			all[name] = append(all[name], cost)
		}
	}
	medians := make(costs)
	for name, values := range all {
		slices.Sort(values)
		medians[name] = math.Round(100*values[len(values)/2]) / 100
	}
	return medians
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
