package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// costs holds figures by the kind of process and the measure, such as "gatewayd allocations".
type costs map[string]float64

// round holds the costs of one run of a workload, and the part of each cost that may have other causes.
type round struct{ costs, noise costs }

const (
	// baselineCores is the GOMAXPROCS of the servers.
	baselineCores = 2
	// meterElectionTimeout makes heartbeats rare, and prevents elections on a busy machine.
	meterElectionTimeout = 5 * time.Second
	// cpuNoise covers the kernel's clock ticks, and the idle work of a daemon during a slow round.
	cpuNoise = 0.1
)

// countNoise is what one kind of process may count during a round, apart from the operations.
var countNoise = map[string]struct {
	perSecond float64 // heartbeats and reports
	perRound  float64 // mostly the samples of the load in the gateways' reports
	scraped   float64 // the error of /metrics, which lags behind the allocator and allocates itself
}{
	"allocations":     {perSecond: 4000, perRound: 1000, scraped: 6000},
	"bytes allocated": {perSecond: 300 << 10, perRound: 200 << 10, scraped: 600 << 10},
	"bytes read":      {perSecond: 12 << 10, perRound: 80 << 10},
}

// meter reads the counters of a cluster's processes.
type meter struct {
	cluster *harness.Cluster
	urls    map[string]string // where a process reports its allocations, by name
}

// startMeter starts a cluster that ends with the test.
func startMeter(t *testing.T, options harness.Options) *meter {
	m := &meter{urls: make(map[string]string)}
	options.ElectionTimeout = meterElectionTimeout
	options.Env = append(options.Env, fmt.Sprint("GOMAXPROCS=", baselineCores))
	if options.Kind == harness.Split {
		addresses := make(map[string]string)
		options.Place = func(process string) harness.Place { return m.place(t, process, addresses) }
	}
	cluster, err := harness.Start(t.Context(), options)
	must(t, err)
	t.Cleanup(func() { must(t, cluster.Close()) })
	m.cluster = cluster
	for i, member := range cluster.Members() {
		process := member.Name
		if options.Kind == harness.Split {
			process = fmt.Sprint("gatewayd-", i+1)
		}
		// The metrics of a gateway take 30,000 allocations, at an unknown time relative to the reading.
		m.urls[process] = "http://" + member.Endpoint + "/debug/vars"
	}
	return m
}

// place gives a port for metrics to each daemon that has no client port. NATS serves no metrics.
// The harness calls place several times for each process.
func (m *meter) place(t *testing.T, process string, addresses map[string]string) harness.Place {
	place := harness.Place{Host: "127.0.0.1"}
	kind := kindOf(process)
	if kind == "nats" || kind == "gatewayd" {
		return place
	}
	if addresses[process] == "" {
		port, err := ports.Free(1)
		must(t, err)
		addresses[process] = ports.Loopback(port)
		m.urls[process] = "http://" + addresses[process] + "/metrics"
	}
	place.Command = []string{"env", "QUARTET_" + strings.ToUpper(kind) + "_METRICS_LISTEN=" + addresses[process]}
	return place
}

// kindOf returns the daemon that a process runs, or "member".
func kindOf(process string) string {
	kind := strings.TrimRight(process, "-0123456789")
	if kind == "m" {
		return "member"
	}
	return kind
}

// read returns the totals since the start of the processes. The bytes that a process has read include
// everything that it has received from clients and from other processes.
func (m *meter) read(t *testing.T) costs {
	totals := make(costs)
	for _, p := range m.cluster.Processes() {
		kind := kindOf(p.Name)
		traffic, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", p.PID))
		must(t, err)
		totals[kind+" bytes read"] += numberAfter(t, traffic, "rchar: ")
		if m.urls[p.Name] == "" {
			continue
		}
		memory := getUncompressed(t, m.urls[p.Name])
		totals[kind+" allocations"] += numberAfter(t, memory, `"Mallocs":|\ngo_memstats_mallocs_total `)
		totals[kind+" bytes allocated"] += numberAfter(t, memory, `"TotalAlloc":|\ngo_memstats_alloc_bytes_total `)
	}
	return totals
}

// getUncompressed returns the body of a response. A compressor would cost the server a megabyte of allocations.
func getUncompressed(t *testing.T, url string) []byte {
	client := http.Client{Transport: &http.Transport{DisableCompression: true, DisableKeepAlives: true}}
	resp, err := client.Get(url)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	return body
}

// numberAfter returns the number that follows the first match of a pattern.
func numberAfter(t *testing.T, text []byte, pattern string) float64 {
	found := regexp.MustCompile(`(?:` + pattern + `)([0-9.e+]+)`).FindSubmatch(text)
	if found == nil {
		t.Fatalf("no number follows %s in %.200q", pattern, text)
	}
	n, err := strconv.ParseFloat(string(found[1]), 64)
	must(t, err)
	return n
}

// count runs a workload, and returns the counts per operation. It does not count the preparation.
func (m *meter) count(t *testing.T, cfg bench.Config, w bench.Workload) round {
	return perOperation(m.during(t, cfg, w, m.read))
}

// perOperation divides the counts of a sample, and their noise, by its operations.
func perOperation(used costs, s bench.Sample) round {
	r := round{make(costs), make(costs)}
	for name, total := range used {
		kind, unit, _ := strings.Cut(name, " ")
		noise := countNoise[unit].perRound + countNoise[unit].perSecond*s.Took.Seconds()
		if kind != "member" && kind != "gatewayd" {
			noise += countNoise[unit].scraped
		}
		r.costs[name] = total / float64(s.Ops)
		r.noise[name] = noise / float64(s.Ops)
	}
	return r
}

// relativeCPU runs a workload, and returns the CPU of the servers divided by that of the clients. etcd's client does
// the same work for every build and at the same time, so the ratio hardly depends on the machine's speed.
func (m *meter) relativeCPU(t *testing.T, cfg bench.Config, w bench.Workload) round {
	used, s := m.during(t, cfg, w, m.readCPU)
	r := round{make(costs), make(costs)}
	for name, seconds := range used {
		r.costs[name] = seconds / s.ClientCPU.Seconds()
		r.noise[name] = cpuNoise
	}
	return r
}

// readCPU returns the seconds of CPU since the start of the processes.
func (m *meter) readCPU(t *testing.T) costs {
	used, err := m.cluster.CPU()
	must(t, err)
	totals := make(costs)
	for process, cpu := range used {
		totals[kindOf(process)+" CPU"] += cpu.Seconds()
	}
	return totals
}

// during returns how much the totals of read grow while a prepared workload runs.
func (m *meter) during(t *testing.T, cfg bench.Config, w bench.Workload, read func(*testing.T) costs) (costs, bench.Sample) {
	var before, after costs
	observed := w
	observed.Run = func(ctx context.Context, l *bench.Load) ([]time.Duration, error) {
		before = read(t)
		latencies, err := w.Run(ctx, l)
		after = read(t)
		return latencies, err
	}
	s, err := bench.Measure(t.Context(), cfg, bench.TargetOf(m.cluster), observed)
	must(t, err)
	for name := range after {
		after[name] -= before[name]
	}
	return after, s
}
