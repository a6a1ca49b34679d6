package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/pprof/profile"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

const (
	serialMeasure = "serial time, µs each"
	// listedKeys is the number of keys in each listed namespace.
	listedKeys = 100
)

var serialFigures = []score{
	{workload: "list of 100 keys from memory, 200 clients", measure: serialMeasure},
	{workload: "put of 256 B, 1000 clients", measure: serialMeasure},
	{workload: "update of a pod of about 14 KB, 200 clients", measure: serialMeasure},
}

// stage is work that a server does on one goroutine or under one lock, so more cores do not speed it up.
type stage struct {
	name string
	// functions matches the names of the stage's functions.
	functions *regexp.Regexp
}

// The stages of each program. etcd evaluates a read on the goroutine of its request, so it has no stage for reads.
var (
	quartetReadStages = []stage{
		{"admission", regexp.MustCompile(`/admission\.\(\*(Queue\)\.|Ticket\)\.Release)`)},
		{"store link", regexp.MustCompile(`/services/store\.\(\*link\)\.`)},
	}
	quartetWriteStages = []stage{
		{"session", regexp.MustCompile(`/services/session\.\(\*Session\)\.send`)},
		{"Raft", regexp.MustCompile(`/consensusd/internal/node\.\(\*Node\)\.`)},
		{"log", regexp.MustCompile(`/consensusd/internal/node\.\(\*appender\)\.`)},
		{"apply", regexp.MustCompile(`/stored/internal/pipeline\.\(\*Pipeline\)\.apply`)},
	}
	etcdWriteStages = []stage{
		{"Raft", regexp.MustCompile(`\.\(\*node\)\.run$`)},
		{"log", regexp.MustCompile(`/etcdserver\.\(\*raftNode\)\.start\.`)},
		// The periodic commit of the backend holds the lock that every write needs.
		{"apply", regexp.MustCompile(`/etcdserver\.\(\*EtcdServer\)\.applyAll|/backend\.\(\*batchTxBuffered\)\.Commit`)},
	}
)

// runSerialScenario measures the serial time of three operations at the leader.
func runSerialScenario(ctx context.Context, t *trial) []float64 {
	list, writeStages := math.NaN(), etcdWriteStages
	if t.cluster.Kind().Quartet() {
		writeStages = quartetWriteStages
		writePods(ctx, t, listedKeys*podNamespaces, podValueBytes)
		list = t.serialMicros(ctx, unlimitedUpdates, listAnyNamespace, quartetReadStages)
	}
	put := t.serialMicros(ctx, manyClients, putAnyPod, writeStages)
	generatedPods.preload(ctx, t, bench.TargetOf(t.cluster), updateKeys)
	update := t.serialMicros(ctx, unlimitedUpdates, generatedPods.updateAny(updateKeys), writeStages)
	return []float64{list, put, update}
}

func listAnyNamespace(ctx context.Context, l *bench.Load, worker int) error {
	prefix, _, _ := strings.Cut(podKey(rand.IntN(podNamespaces)), "/pod-")
	resp, err := l.Client(worker).Get(ctx, prefix, clientv3.WithPrefix())
	if err == nil && len(resp.Kvs) != listedKeys {
		return fmt.Errorf("a list returned %d keys, want %d", len(resp.Kvs), listedKeys)
	}
	return err
}

// serialMicros repeats op at the leader, and returns the CPU time per operation of the busiest stage. That is the
// stage's share of a CPU profile times the leader's CPU time, so the profile need not cover the whole workload.
func (t *trial) serialMicros(ctx context.Context, cfg bench.Config, op operation, stages []stage) (busiest float64) {
	if t.err != nil {
		return 0
	}
	var leader string
	_, leader, t.err = t.cluster.Leader(ctx)
	if t.err != nil {
		return 0
	}
	var cpu *profile.Profile
	var profiler errgroup.Group
	profiler.Go(func() (err error) {
		cpu, err = fetchCPUProfile(ctx, leader, t.card.duration)
		return err
	})
	cfg.At = bench.AtLeader
	r := t.run(ctx, cfg, op)
	t.err = errors.Join(t.err, profiler.Wait())
	if t.err != nil {
		return 0
	}
	for i, share := range stageShares(cpu, stages) {
		serial := share * bench.Micros(r.LeaderCPU) / float64(r.Ops)
		t.log.Info("serial stage", "target", t.cluster.Kind(), "stage", stages[i].name, "micros", fmt.Sprintf("%.3g", serial))
		busiest = max(busiest, serial)
	}
	return busiest
}

// fetchCPUProfile profiles a member that runs with --enable-pprof, for d in whole seconds.
func fetchCPUProfile(ctx context.Context, endpoint string, d time.Duration) (*profile.Profile, error) {
	ctx, cancel := context.WithTimeout(ctx, d+traceTimeout)
	defer cancel()
	encoded, err := httpGet(ctx, fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", endpoint, max(1, d/time.Second)))
	if err != nil {
		return nil, err
	}
	return profile.ParseData(encoded)
}

// stageShares returns each stage's share of the samples of a CPU profile.
func stageShares(cpu *profile.Profile, stages []stage) []float64 {
	var all int64
	for _, s := range cpu.Sample {
		all += s.Value[0]
	}
	shares := make([]float64, len(stages))
	for _, s := range cpu.Sample {
		if i := innermostStage(s, stages); i >= 0 {
			shares[i] += float64(s.Value[0]) / float64(all)
		}
	}
	return shares
}

// innermostStage returns the index of the stage that a sample belongs to, or -1. One stage may call another.
func innermostStage(s *profile.Sample, stages []stage) int {
	for _, location := range s.Location {
		for _, line := range location.Line {
			i := slices.IndexFunc(stages, func(st stage) bool { return st.functions.MatchString(line.Function.Name) })
			if i >= 0 {
				return i
			}
		}
	}
	return -1
}
