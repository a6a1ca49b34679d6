// Package bench benchmarks clusters with etcd's client and implements "quartet bench". It measures
// throughput and latency. For clusters that it starts, it also measures the servers' resource usage.
//
// The client never shares a process with a server. CPU per operation is the user and system time of all
// server processes, read from /proc and divided by the number of operations. On a shared machine it is
// more stable than throughput. The client's CPU time is reported separately. Peak memory is the sum of the
// server processes' peak resident set sizes.
//
// A run with several targets alternates between them for each workload and each round, on the same disk.
// The speed of a machine can drift by more than the difference under test, and alternating spreads the
// drift over all targets. The report gives the median of the rounds, and the ratio to the best etcd of the run.
//
// The subcommands describe their measurements as jobs, which runJobs runs on new clusters. To add a
// measurement, add an entry to scenarios: the scorecard provides the flags, the rounds and the table.
package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// load is what a workload needs to know.
type load struct {
	cfg     Config
	clients []*clientv3.Client
	stop    chan struct{} // closed when the time is up
	left    atomic.Int64  // operations that nobody has begun
	begun   atomic.Int64  // operations that have had their turn
	value   string        // of cfg.ValueSize bytes
	leases  []clientv3.LeaseID
	watches []clientv3.WatchChan
	past    int64   // first revision of writePast
	last    []int64 // the last revision of each key
}

func newLoad(cfg Config, clients ...*clientv3.Client) *load {
	l := &load{cfg: cfg, clients: clients, stop: make(chan struct{}), value: strings.Repeat("v", cfg.ValueSize)}
	l.left.Store(int64(cfg.Total))
	return l
}

// take reports whether one more operation is to be begun.
func (l *load) take() bool {
	select {
	case <-l.stop:
		return false
	default:
	}
	return l.cfg.Total <= 0 || l.left.Add(-1) >= 0
}

// waitTurn waits until the next operation is due at cfg.Rate, counted from began. It
// reports false if the end comes first.
func (l *load) waitTurn(ctx context.Context, began time.Time) bool {
	if l.cfg.Rate == 0 {
		return ctx.Err() == nil
	}
	due := time.Duration(float64(l.begun.Add(1)-1) / l.cfg.Rate * float64(time.Second))
	t := time.NewTimer(due - time.Since(began))
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-l.stop:
	case <-ctx.Done():
	}
	return false
}

func (l *load) client(worker int) *clientv3.Client { return l.clients[worker%len(l.clients)] }

// target is something to measure: a cluster of the harness, or endpoints.
type target struct {
	name      string
	engines   string // see enginesOf; empty if unknown
	endpoints []string
	cluster   *harness.Cluster   // nil if it is not ours
	clients   []*clientv3.Client // if set, measure uses these instead of new connections
	sandbox   *sandbox           // set if the cluster is the user's
}

func targetOf(c *harness.Cluster) *target {
	return &target{name: string(c.Kind()), endpoints: c.Endpoints(), cluster: c}
}

// enginesOf returns the distinct engines of a cluster's members, joined by "+". It returns "" for etcd.
// Only compact members take turns through a list of engines. The other kinds use the first engine of the list.
func enginesOf(opts harness.Options) string {
	if !opts.Kind.Quartet() {
		return ""
	}
	names := []string{opts.EngineOf(0)}
	for i := 1; opts.Kind == harness.Compact && i < opts.Members; i++ {
		names = appendNew(names, opts.EngineOf(i))
	}
	return strings.Join(names, "+")
}

// sample is the outcome of one round of a workload on a target.
type sample struct {
	ops            int64
	took           time.Duration
	p50, p99, p999 time.Duration
	serverCPU      time.Duration // 0 if unknown
	leaderCPU      time.Duration // a part of serverCPU
	clientCPU      time.Duration
	serverPeak     int64 // bytes, 0 if unknown
	serverWritten  int64 // bytes, 0 if unknown
}

// startedVariable holds the value of --endpoints for a benchmark that another benchmark runs against its own cluster.
// The child then reads the parent's keys, without a sandbox. A flag would break an older --quartet-binary.
const startedVariable = "QUARTET_BENCH_STARTED_ENDPOINTS"

// Run starts the clusters of cfg, and returns a row for every workload and cluster. At cfg.Endpoints, Run works under a
// prefix that must be empty, by default /quartet-bench/. It removes its keys and leases there before it returns, even if
// ctx is canceled.
func Run(ctx context.Context, cfg Config, log *slog.Logger) ([]Row, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	var rows []Row
	err := cfg.withBinaries(func(bins *harness.Binaries) (failed error) {
		var targets []*target
		if len(cfg.Endpoints) > 0 {
			targets = append(targets, &target{name: "endpoints", endpoints: cfg.Endpoints})
		}
		if len(cfg.Endpoints) > 0 && os.Getenv(startedVariable) != strings.Join(cfg.Endpoints, ",") {
			s, err := openSandbox(ctx, cfg)
			if err != nil {
				return err
			}
			defer func() {
				log.Info("removing the benchmark's keys and leases")
				failed = errors.Join(failed, s.close(ctx))
			}()
			log.Info("loading a running cluster", "endpoints", keytext.HidePasswords(strings.Join(cfg.Endpoints, ",")), "prefix", s.root)
			targets[0].sandbox = s
		}
		for _, opts := range cfg.clusters(bins) {
			c, err := harness.Start(ctx, opts)
			if err != nil {
				return err
			}
			defer func() { failed = errors.Join(failed, c.Close()) }()
			tg := targetOf(c)
			tg.engines = enginesOf(opts)
			if len(cfg.compared) > 0 && opts.Kind.Quartet() {
				tg.name += ":" + tg.engines
			}
			log.Info("started", "target", tg.name, "endpoints", c.Endpoints(), "processes", len(c.Processes()))
			targets = append(targets, tg)
		}
		for _, name := range cfg.Workloads {
			more, err := compare(ctx, cfg, targets, name, log)
			if err != nil {
				return err
			}
			rows = append(rows, more...)
		}
		return nil
	})
	addRatios(rows)
	return rows, err
}

// compare measures one workload on the targets in turn, and returns a row for each target. It reads the size of the data
// directories after the last round.
func compare(ctx context.Context, cfg Config, targets []*target, name string, log *slog.Logger) (rows []Row, err error) {
	first := 1
	if cfg.WarmUp {
		first = 0
	}
	step := cfg.Progress.Begin(name, int64((cfg.Rounds+1-first)*len(targets)))
	samples := map[string][]sample{}
	for round := first; round <= cfg.Rounds; round++ {
		for _, tg := range targets {
			s, err := measure(ctx, cfg, tg, workloads[name])
			if err != nil {
				return nil, fmt.Errorf("%s on %s: %w", name, tg.name, err)
			}
			if round > 0 {
				log.Info("measured", "workload", name, "target", tg.name, "round", round, "ops", s.ops, "took", s.took)
				samples[tg.name] = append(samples[tg.name], s)
			}
			step.Add(1)
		}
	}
	for _, tg := range targets {
		row := newRow(name, tg, samples[tg.name])
		if tg.cluster != nil {
			if row.dataBytes, err = tg.cluster.DataBytes(); err != nil {
				return nil, fmt.Errorf("disk space of %s: %w", tg.name, err)
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// connect opens cfg.Conns connections, each to one endpoint, in turn over all
// of them or all to the leader's.
func connect(ctx context.Context, cfg Config, tg *target) ([]*clientv3.Client, error) {
	endpoints := tg.endpoints
	if cfg.At == atLeader && tg.cluster != nil {
		_, leader, err := tg.cluster.Leader(ctx)
		if err != nil {
			return nil, err
		}
		if leader != "" {
			endpoints = []string{leader}
		}
	}
	var clients []*clientv3.Client
	for i := range cfg.Conns {
		cl, err := tg.connect(ctx, endpoints[i%len(endpoints)])
		if err != nil {
			return clients, err
		}
		clients = append(clients, cl)
	}
	return clients, nil
}

func (tg *target) connect(ctx context.Context, endpoint string) (*clientv3.Client, error) {
	if tg.sandbox != nil {
		return tg.sandbox.connect(ctx, endpoint)
	}
	return clientv3.New(plainClient(endpoint))
}

// plainClient returns the settings of a client without TLS or a user.
func plainClient(endpoints ...string) clientv3.Config {
	return clientv3.Config{Endpoints: endpoints, DialTimeout: dialWithin, Logger: zap.NewNop()}
}

// measure runs one round of a workload. Preparation is not counted. In a sandbox, a round that stalls fails.
func measure(ctx context.Context, cfg Config, tg *target, w workload) (sample, error) {
	if tg.sandbox == nil {
		return measureRound(ctx, cfg, tg, w)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go tg.sandbox.cancelIfStalled(ctx, cancel, cfg.Rate)
	s, err := measureRound(ctx, cfg, tg, w)
	if err != nil {
		return s, cmp.Or(context.Cause(ctx), err)
	}
	return s, nil
}

func measureRound(ctx context.Context, cfg Config, tg *target, w workload) (_ sample, err error) {
	clients := tg.clients
	if clients == nil {
		clients, err = connect(ctx, cfg, tg)
		defer closeAll(clients)
	}
	if err != nil {
		return sample{}, err
	}
	l := newLoad(cfg, clients...)
	if w.prepare != nil {
		if err := w.prepare(ctx, l); err != nil {
			return sample{}, fmt.Errorf("prepare: %w", err)
		}
	}
	leader := 0
	if tg.cluster != nil {
		if leader, _, err = tg.cluster.Leader(ctx); err != nil {
			return sample{}, err
		}
	}
	before, err := usage(tg, leader)
	if err != nil {
		return sample{}, err
	}
	clientBefore := ownCPU()
	began := time.Now()
	if cfg.Duration > 0 {
		timer := time.AfterFunc(cfg.Duration, func() { close(l.stop) })
		defer timer.Stop()
	}
	latencies, err := w.run(ctx, l)
	if err != nil {
		return sample{}, err
	}
	s := sample{ops: int64(len(latencies)), took: time.Since(began), clientCPU: ownCPU() - clientBefore}
	after, err := usage(tg, leader)
	if err != nil {
		return sample{}, err
	}
	if s.ops == 0 {
		return s, errors.New("no operation completed")
	}
	s.serverCPU, s.leaderCPU, s.serverPeak = after.CPU-before.CPU, after.leader-before.leader, after.PeakRSS
	s.serverWritten = after.written - before.written
	slices.Sort(latencies)
	s.p50, s.p99, s.p999 = percentile(latencies, 50), percentile(latencies, 99), percentile(latencies, 99.9)
	return s, nil
}

// used is what a target's processes have used; nothing if they are not ours.
type used struct {
	harness.Usage
	leader  time.Duration // CPU of the member that leads: in split its three daemons
	written int64         // bytes sent to the disk
}

// usage returns what the target's processes have used since they started. leader is the number of the leading member.
func usage(tg *target, leader int) (u used, err error) {
	if tg.cluster == nil {
		return u, nil
	}
	cpu, err := tg.cluster.CPU()
	if err != nil {
		return u, err
	}
	for _, process := range []string{"m", "consensusd-", "stored-", "leased-"} {
		u.leader += cpu[process+strconv.Itoa(leader)]
	}
	footprints, _ := tg.cluster.Footprints() // without the kernel's I/O accounting, the writes stay unknown
	for _, f := range footprints {
		u.written += f.WrittenBytes
	}
	u.Usage, err = tg.cluster.Usage()
	return u, err
}

// percentile of sorted values, by nearest rank.
func percentile(sorted []time.Duration, p float64) time.Duration {
	rank := int(math.Ceil(float64(len(sorted)) * p / 100))
	return sorted[max(rank, 1)-1]
}

// times calls op with 0 to n-1, some at a time. The first error ends it.
func times(ctx context.Context, n, callers int, op func(ctx context.Context, n int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	for caller := range min(callers, n) {
		g.Go(func() (err error) {
			for i := caller; i < n && err == nil; i += callers {
				err = op(ctx, i)
			}
			return err
		})
	}
	return g.Wait()
}

// each runs op from cfg.Clients callers until nothing is left to take, and
// returns how long each call took. The first error ends it.
func each(ctx context.Context, l *load, op func(ctx context.Context, worker, n int) error) ([]time.Duration, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	perWorker := make([][]time.Duration, l.cfg.Clients)
	var wg sync.WaitGroup
	start := time.Now()
	for w := range l.cfg.Clients {
		wg.Go(func() {
			for n := 0; l.waitTurn(ctx, start) && l.take(); n++ {
				began := time.Now()
				if err := op(ctx, w, n); err != nil {
					cancel(err)
					return
				}
				perWorker[w] = append(perWorker[w], time.Since(began))
			}
		})
	}
	wg.Wait()
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	return slices.Concat(perWorker...), nil
}

// httpGet returns the body of a response with status 200. It leaves no connection open.
func httpGet(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}
