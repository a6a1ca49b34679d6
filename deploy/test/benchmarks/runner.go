package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// job is a measurement that gets a new cluster in every round.
type job[R any] struct {
	name    string
	options harness.Options // without Binaries, the flags select the programs
	measure func(context.Context, *fixture) (R, error)
}

// runJobs alternates between the jobs, and returns the results of each job's completed rounds.
// A job that fails is not repeated. The other jobs continue.
func runJobs[R any](ctx context.Context, c *bench.Clusters, log *slog.Logger, rounds int, jobs []job[R]) ([][]R, error) {
	results, errs := make([][]R, len(jobs)), make([]error, len(jobs))
	return results, c.WithBinaries(func(bins *harness.Binaries) error {
		for n := 0; n < rounds*len(jobs) && ctx.Err() == nil; n++ {
			i := n % len(jobs)
			if errs[i] != nil {
				continue
			}
			j := jobs[i]
			j.options.Binaries = cmp.Or(j.options.Binaries, bins)
			log.Info("measuring", "job", j.name, "round", n/len(jobs)+1)
			c.Progress.Report("clusters", int64(n), int64(rounds*len(jobs)))
			if result, err := j.run(ctx, log); err != nil {
				log.Error("the measurement failed", "job", j.name, "err", err)
				errs[i] = fmt.Errorf("%s: %w", j.name, err)
			} else {
				results[i] = append(results[i], result)
			}
		}
		return cmp.Or(errors.Join(errs...), ctx.Err())
	})
}

// runTargets measures each target once.
func runTargets[R any](ctx context.Context, c *bench.Clusters, log *slog.Logger, measure func(context.Context, *fixture) (R, error)) ([]R, error) {
	var jobs []job[R]
	for _, kind := range c.Targets {
		jobs = append(jobs, job[R]{string(kind), c.Options(kind, nil), measure})
	}
	results, err := runJobs(ctx, c, log, 1, jobs)
	return slices.Concat(results...), err
}

// reduceRounds returns one result for each job that has completed a round.
func reduceRounds[R any](results [][]R, reduce func([]R) R) (reduced []R) {
	for _, rounds := range results {
		if len(rounds) > 0 {
			reduced = append(reduced, reduce(rounds))
		}
	}
	return reduced
}

// fixture is the cluster of one round. Its clients and tasks end with the round.
type fixture struct {
	cluster *harness.Cluster
	client  *clientv3.Client // of all endpoints
	bins    *harness.Binaries
	log     *slog.Logger
	clients []*clientv3.Client
	tasks   sync.WaitGroup // must return when the round's context is canceled
}

func (j job[R]) run(ctx context.Context, log *slog.Logger) (result R, err error) {
	f := &fixture{bins: j.options.Binaries, log: log}
	if inContainers(j.options.Kind) {
		p := newProject(j.options)
		defer func() { err = errors.Join(err, p.remove(ctx)) }()
		if j.options, err = p.start(ctx); err != nil {
			return result, err
		}
	}
	if f.cluster, err = harness.Start(ctx, j.options); err != nil {
		return result, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		f.tasks.Wait()
		bench.CloseAll(f.clients)
		err = errors.Join(err, f.cluster.Close())
	}()
	if f.client, err = f.connect(); err != nil {
		return result, err
	}
	return j.measure(ctx, f)
}

// connect returns another client. Without arguments it uses all endpoints.
func (f *fixture) connect(endpoints ...string) (*clientv3.Client, error) {
	client, err := f.cluster.Client(endpoints...)
	if err == nil {
		f.clients = append(f.clients, client)
	}
	return client, err
}

// startPulse starts calls at a constant rate per second, until the pulse is stopped or ctx ends.
func (f *fixture) startPulse(ctx context.Context, rate int, call func(ctx context.Context, n int) error) *pulse {
	ctx, cancel := context.WithCancel(ctx)
	p, done := newPulse(rate, call), make(chan struct{})
	p.stop = func() { cancel(); <-done }
	f.tasks.Go(func() { p.run(ctx); close(done) })
	return p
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

// checkClusters reads --targets, which must name only supported kinds, and checks --members.
func checkClusters(c *bench.Clusters, membersMin int, supported ...harness.Kind) error {
	if c.TargetList != "" { // ParseTargets would refuse the kinds that run in containers
		c.Targets = nil
		for _, name := range strings.Fields(strings.ReplaceAll(c.TargetList, ",", " ")) {
			c.Targets = append(c.Targets, harness.Kind(name))
		}
	}
	var err error
	if len(c.Targets) == 0 {
		err = errors.New("nothing to measure: set --targets to the clusters to start")
	}
	return errors.Join(err, bench.OneOf("targets", supported, c.Targets...), bench.AtLeast("members", c.Members, membersMin))
}
