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
// A comparison of storage engines (engines.go) instead starts a new cluster for each engine in each round, and
// measures what an engine affects. Its report marks the differences that are within the noise of the rounds.
//
// The program in deploy/test/benchmarks builds its measurements from this package's loads, flags and tables.
package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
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

// Load is what a workload needs to know.
type Load struct {
	Config  Config
	Clients []*clientv3.Client
	stop    chan struct{} // closed when the time is up
	left    atomic.Int64  // operations that nobody has begun
	begun   atomic.Int64  // operations that have had their turn
	value   string        // of cfg.ValueSize bytes
	leases  []clientv3.LeaseID
	watches []clientv3.WatchChan
	past    int64 // first revision of WritePast
}

// NewLoad returns the load of one round, whose callers share the clients.
func NewLoad(cfg Config, clients ...*clientv3.Client) *Load {
	l := &Load{Config: cfg, Clients: clients, stop: make(chan struct{}), value: strings.Repeat("v", cfg.ValueSize)}
	l.left.Store(int64(cfg.Total))
	return l
}

// Stop ends the round: no further operation begins. It may be called only once.
func (l *Load) Stop() { close(l.stop) }

// take reports whether one more operation is to be begun.
func (l *Load) take() bool {
	select {
	case <-l.stop:
		return false
	default:
	}
	return l.Config.Total <= 0 || l.left.Add(-1) >= 0
}

// waitTurn waits until the next operation is due at cfg.Rate, counted from began. It
// reports false if the end comes first.
func (l *Load) waitTurn(ctx context.Context, began time.Time) bool {
	if l.Config.Rate == 0 {
		return ctx.Err() == nil
	}
	due := time.Duration(float64(l.begun.Add(1)-1) / l.Config.Rate * float64(time.Second))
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

// Client returns the connection that a caller uses.
func (l *Load) Client(worker int) *clientv3.Client { return l.Clients[worker%len(l.Clients)] }

// Target is something to measure: a cluster of the harness, or endpoints.
type Target struct {
	name      string
	engines   string // see enginesOf; empty if unknown
	Endpoints []string
	cluster   *harness.Cluster   // nil if it is not ours
	Clients   []*clientv3.Client // if set, Measure uses these instead of new connections
	sandbox   *sandbox           // set if the cluster is the user's
}

// TargetOf returns the target for all endpoints of a started cluster.
func TargetOf(c *harness.Cluster) *Target {
	return &Target{name: string(c.Kind()), Endpoints: c.Endpoints(), cluster: c}
}

// enginesOf returns the distinct engines of a cluster's members, joined by "+". It returns "" for etcd.
// Only compact members take turns through a list of engines. The other kinds use the first engine of the list.
func enginesOf(opts harness.Options) string {
	if !opts.Kind.Quartet() {
		return ""
	}
	names := []string{opts.EngineOf(0)}
	for i := 1; opts.Kind == harness.Compact && i < opts.Members; i++ {
		names = AppendNew(names, opts.EngineOf(i))
	}
	return strings.Join(names, "+")
}

// Sample is the outcome of one round of a workload on a target.
type Sample struct {
	Ops            int64
	Took           time.Duration
	P50, P99, P999 time.Duration
	ServerCPU      time.Duration // 0 if unknown
	LeaderCPU      time.Duration // a part of ServerCPU
	ClientCPU      time.Duration
	serverPeak     int64 // bytes, 0 if unknown
	serverWritten  int64 // bytes, 0 if unknown
}

// Run starts the clusters of cfg, and returns a row for every workload and cluster. At cfg.Endpoints, Run works under a
// prefix that must be empty, by default /quartet-bench/. It removes its keys and leases there before it returns, even if
// ctx is canceled.
func Run(ctx context.Context, cfg Config, log *slog.Logger) ([]Row, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	var rows []Row
	err := cfg.WithBinaries(func(bins *harness.Binaries) (failed error) {
		var targets []*Target
		if len(cfg.Endpoints) > 0 {
			s, err := openSandbox(ctx, cfg)
			if err != nil {
				return err
			}
			defer func() {
				log.Info("removing the benchmark's keys and leases")
				failed = errors.Join(failed, s.close(ctx))
			}()
			log.Info("loading a running cluster", "endpoints", keytext.HidePasswords(strings.Join(cfg.Endpoints, ",")), "prefix", s.root)
			targets = append(targets, &Target{name: "endpoints", Endpoints: cfg.Endpoints, sandbox: s})
		}
		for _, kind := range cfg.Targets {
			opts := cfg.Options(kind, bins)
			c, err := harness.Start(ctx, opts)
			if err != nil {
				return err
			}
			defer func() { failed = errors.Join(failed, c.Close()) }()
			tg := TargetOf(c)
			tg.engines = enginesOf(opts)
			log.Info("started", "target", tg.name, "endpoints", c.Endpoints(), "processes", len(c.Processes()))
			targets = append(targets, tg)
		}
		for _, name := range cfg.Workloads {
			more, err := Compare(ctx, cfg, targets, name, Workloads[name], log)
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

// Compare measures w on the targets in turn, and returns a row with the given name for each target. It reads the size of
// the data directories after the last round.
func Compare(ctx context.Context, cfg Config, targets []*Target, name string, w Workload, log *slog.Logger) (rows []Row, err error) {
	first := 1
	if cfg.WarmUp {
		first = 0
	}
	step := cfg.Progress.Begin(name, int64((cfg.Rounds+1-first)*len(targets)))
	samples := map[string][]Sample{}
	for round := first; round <= cfg.Rounds; round++ {
		for _, tg := range targets {
			s, err := Measure(ctx, cfg, tg, w)
			if err != nil {
				return nil, fmt.Errorf("%s on %s: %w", name, tg.name, err)
			}
			if round > 0 {
				log.Info("measured", "workload", name, "target", tg.name, "round", round, "ops", s.Ops, "took", s.Took)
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

// Connect opens cfg.Conns connections, each to one endpoint, in turn over all
// of them or all to the leader's.
func Connect(ctx context.Context, cfg Config, tg *Target) ([]*clientv3.Client, error) {
	endpoints := tg.Endpoints
	if cfg.At == AtLeader && tg.cluster != nil {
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

func (tg *Target) connect(ctx context.Context, endpoint string) (*clientv3.Client, error) {
	if tg.sandbox != nil {
		return tg.sandbox.connect(ctx, endpoint)
	}
	return clientv3.New(plainClient(endpoint))
}

// plainClient returns the settings of a client without TLS or a user.
func plainClient(endpoints ...string) clientv3.Config {
	return clientv3.Config{Endpoints: endpoints, DialTimeout: dialWithin, Logger: zap.NewNop()}
}

// Measure runs one round of a workload. Preparation is not counted. In a sandbox, a round that stalls fails.
func Measure(ctx context.Context, cfg Config, tg *Target, w Workload) (Sample, error) {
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

func measureRound(ctx context.Context, cfg Config, tg *Target, w Workload) (_ Sample, err error) {
	clients := tg.Clients
	if clients == nil {
		clients, err = Connect(ctx, cfg, tg)
		defer CloseAll(clients)
	}
	if err != nil {
		return Sample{}, err
	}
	l := NewLoad(cfg, clients...)
	if w.Prepare != nil {
		if err := w.Prepare(ctx, l); err != nil {
			return Sample{}, fmt.Errorf("prepare: %w", err)
		}
	}
	leader := 0
	if tg.cluster != nil {
		if leader, _, err = tg.cluster.Leader(ctx); err != nil {
			return Sample{}, err
		}
	}
	before, err := usage(tg, leader)
	if err != nil {
		return Sample{}, err
	}
	clientBefore := ownCPU()
	began := time.Now()
	if cfg.Duration > 0 {
		timer := time.AfterFunc(cfg.Duration, l.Stop)
		defer timer.Stop()
	}
	latencies, err := w.Run(ctx, l)
	if err != nil {
		return Sample{}, err
	}
	s := Sample{Ops: int64(len(latencies)), Took: time.Since(began), ClientCPU: ownCPU() - clientBefore}
	after, err := usage(tg, leader)
	if err != nil {
		return Sample{}, err
	}
	if s.Ops == 0 {
		return s, errors.New("no operation completed")
	}
	s.ServerCPU, s.LeaderCPU, s.serverPeak = after.CPU-before.CPU, after.leader-before.leader, after.PeakRSS
	s.serverWritten = after.written - before.written
	slices.Sort(latencies)
	s.P50, s.P99, s.P999 = Percentile(latencies, 50), Percentile(latencies, 99), Percentile(latencies, 99.9)
	return s, nil
}

// used is what a target's processes have used; nothing if they are not ours.
type used struct {
	harness.Usage
	leader  time.Duration // CPU of the member that leads: in split its three daemons
	written int64         // bytes sent to the disk
}

// usage returns what the target's processes have used since they started. leader is the number of the leading member.
func usage(tg *Target, leader int) (u used, err error) {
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

// Percentile of sorted values, by nearest rank.
func Percentile(sorted []time.Duration, p float64) time.Duration {
	rank := int(math.Ceil(float64(len(sorted)) * p / 100))
	return sorted[max(rank, 1)-1]
}

// Times calls op with 0 to n-1, some at a time. The first error ends it.
func Times(ctx context.Context, n, callers int, op func(ctx context.Context, n int) error) error {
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

// Each runs op from cfg.Clients callers until nothing is left to take, and
// returns how long each call took. The first error ends it.
func Each(ctx context.Context, l *Load, op func(ctx context.Context, worker, n int) error) ([]time.Duration, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	perWorker := make([][]time.Duration, l.Config.Clients)
	var wg sync.WaitGroup
	start := time.Now()
	for w := range l.Config.Clients {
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

// CloseAll closes the clients, and ignores their errors.
func CloseAll(clients []*clientv3.Client) {
	for _, client := range clients {
		client.Close()
	}
}
