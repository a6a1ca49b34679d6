package bench

import (
	"encoding/json"
	"flag"
	"math"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"testing"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var rewrite = flag.Bool("rewrite", false, "make what is measured now the baseline")

const baselinePath = "testdata/baseline.json"

// cost is that of one operation at a member.
type cost struct {
	Allocations float64
	// CPU is the member's divided by its clients': etcd's client does the same work whatever
	// Quartet does, at the same moment, and so takes the machine's speed out of the figure.
	CPU float64
}

// By how much a cost may exceed the baseline. Batches, and so both, vary with the machine.
const (
	allocationsSlack = 1.15
	cpuSlack         = 1.6
	// guardRoundsMax: noise only adds, so the cheapest of some rounds is the cost.
	guardRoundsMax = 6
)

func (c cost) within(base cost) bool {
	return c.Allocations <= base.Allocations*allocationsSlack && c.CPU <= base.CPU*cpuSlack
}

// TestCostsStayWithinTheBaseline measures whole operations, from the wire to the engine. After
// a change that is meant to move them, run it with -rewrite on a quiet machine.
func TestCostsStayWithinTheBaseline(t *testing.T) {
	tier.Long.Require(t)
	if runtime.GOOS != "linux" || harness.Instrumented || runtime.NumCPU() != 2 && os.Getenv("CI") != "true" {
		t.Skip("the baseline is that of an ordinary build on Linux with two cores (taskset -c 0,1)")
	}
	var baseline map[string]cost
	text, err := os.ReadFile(baselinePath)
	must(t, err)
	must(t, json.Unmarshal(text, &baseline))
	cluster, err := harness.Start(t.Context(), harness.Options{Kind: harness.Compact, Members: 1, Binaries: harness.NewBinaries(t.TempDir())})
	must(t, err)
	defer cluster.Close()
	for _, name := range []string{"get", "keep-alive", "watch", "put", "txn-mixed"} {
		least := cost{math.Inf(1), math.Inf(1)}
		for round := 0; round < guardRoundsMax && (*rewrite || !least.within(baseline[name])); round++ {
			c := costOf(t, cluster, workloads[name])
			least = cost{min(least.Allocations, c.Allocations), min(least.CPU, c.CPU)}
		}
		t.Logf("%s: %+v, baseline %+v", name, least, baseline[name])
		if *rewrite {
			baseline[name] = least
		} else if !least.within(baseline[name]) {
			t.Errorf("%s has become dearer", name)
		}
	}
	if *rewrite {
		text, err := json.MarshalIndent(baseline, "", "  ")
		must(t, err)
		must(t, os.WriteFile(baselinePath, append(text, '\n'), 0o644))
	}
}

func costOf(t *testing.T, cluster *harness.Cluster, w workload) cost {
	cfg := DefaultConfig()
	cfg.Conns, cfg.Clients, cfg.Keys, cfg.Total = 10, 500, 1000, 30_000
	before := allocations(t, cluster)
	s, err := measure(t.Context(), cfg, &target{endpoints: cluster.Endpoints(), cluster: cluster}, w)
	must(t, err)
	rounded := func(f float64) float64 { return math.Round(100*f) / 100 }
	return cost{rounded((allocations(t, cluster) - before) / float64(s.ops)), rounded(float64(s.serverCPU) / float64(s.clientCPU))}
}

var mallocs = regexp.MustCompile(`(?m)^go_memstats_mallocs_total (\S+)$`)

func allocations(t *testing.T, cluster *harness.Cluster) float64 {
	text, err := httpGet(t.Context(), "http://"+cluster.Endpoints()[0]+"/metrics")
	must(t, err)
	found := mallocs.FindSubmatch(text)
	if found == nil {
		t.Fatalf("no %v in the member's metrics", mallocs)
	}
	n, err := strconv.ParseFloat(string(found[1]), 64)
	must(t, err)
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
