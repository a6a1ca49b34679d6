package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Gateways says how many gateways, and how many watchers on each, a split cluster gets
// while a client writes.
type Gateways struct {
	bench.Clusters
	Counts   []int
	Rounds   int           // of each count
	Watchers int           // on each gateway
	Keys     int           // that are watched and written, each in turn
	Rate     int           // puts a second
	Last     time.Duration // measured
}

// DefaultGateways is what two cores can bear.
func DefaultGateways() Gateways {
	return Gateways{Clusters: bench.Clusters{Members: 3, Engine: "badger"}, Counts: []int{1, 2, 4, 8, 10}, Rounds: 1, Watchers: 1000, Keys: 20, Rate: 100, Last: 10 * time.Second}
}

// AddFlags declares every field as a flag.
func (c *Gateways) AddFlags(f *pflag.FlagSet) {
	f.StringVar(&c.Quartet, "quartet-binary", c.Quartet, "path of the quartet program to start; empty builds it, which requires the source tree")
	f.IntVar(&c.Members, "members", c.Members, "number of members in each cluster")
	f.IntSliceVar(&c.Counts, "gateways", c.Counts, "comma-separated gateway counts; each count is measured on a new cluster")
	f.IntVar(&c.Rounds, "rounds", c.Rounds, "number of rounds of each gateway count; the median is reported")
	f.IntVar(&c.Watchers, "watchers", c.Watchers, "number of watchers on each gateway")
	f.IntVar(&c.Keys, "keys", c.Keys, "number of keys that are watched and written")
	f.IntVar(&c.Rate, "rate", c.Rate, "puts per second")
	f.DurationVar(&c.Last, "last", c.Last, "duration of each measurement")
}

// Validate reports every violation at once.
func (c *Gateways) Validate() error {
	return errors.Join(bench.Positive("members", c.Members), bench.Positive("gateways", c.Counts...), bench.Positive("rounds", c.Rounds),
		bench.Positive("watchers", c.Watchers), bench.Positive("keys", c.Keys), bench.Positive("rate", c.Rate), bench.Positive("last", c.Last))
}

// roles of the processes of a split cluster, as their names begin.
var roles = []string{"consensusd", "stored", "leased", "gatewayd", "nats"}

// Work is what each role did, all its processes together.
type Work struct {
	Gateways int
	CPU      map[string]time.Duration // in a second
	Events   float64                  // that watchers got in a second
}

// RunGateways measures a cluster for each number of gateways.
func RunGateways(ctx context.Context, cfg Gateways, log *slog.Logger) ([]Work, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	var jobs []job[Work]
	for _, n := range cfg.Counts {
		options := cfg.Options(harness.Split, nil)
		options.Gateways = n
		jobs = append(jobs, job[Work]{fmt.Sprint(n, " gateways"), options, cfg.measure})
	}
	results, err := runJobs(ctx, &cfg.Clusters, log, cfg.Rounds, jobs)
	return reduceRounds(results, func(rounds []Work) Work {
		m := Work{Gateways: rounds[0].Gateways, CPU: make(map[string]time.Duration), Events: bench.Median(rounds, func(w Work) float64 { return w.Events })}
		for role := range rounds[0].CPU {
			m.CPU[role] = bench.Median(rounds, func(w Work) time.Duration { return w.CPU[role] })
		}
		return m
	}), err
}

func (c *Gateways) measure(ctx context.Context, f *fixture) (w Work, err error) {
	key := func(n int) string { return fmt.Sprint("watched/", n%c.Keys) }
	var events atomic.Int64
	for _, endpoint := range f.cluster.Endpoints() {
		cl, err := f.connect(endpoint)
		if err != nil {
			return w, err
		}
		for n := range c.Watchers {
			responses := cl.Watch(ctx, key(n), clientv3.WithCreatedNotify())
			if created := <-responses; created.Err() != nil || !created.Created {
				return w, fmt.Errorf("watch at %s: %w", endpoint, errors.Join(created.Err(), ctx.Err()))
			}
			f.tasks.Go(func() {
				for r := range responses {
					events.Add(int64(len(r.Events)))
				}
			})
		}
	}
	writer, err := f.connect(f.cluster.Endpoints()[0])
	if err != nil {
		return w, err
	}
	f.startPulse(ctx, c.Rate, func(ctx context.Context, n int) error {
		_, err := writer.Put(ctx, key(n), "changed")
		return err
	})

	const settle = 2 * time.Second // connections and caches, which are not the matter
	if err := clock.Sleep(ctx, settle); err != nil {
		return w, err
	}
	before, err := f.cluster.CPU()
	if err != nil {
		return w, err
	}
	from, began := events.Load(), time.Now()
	if err := clock.Sleep(ctx, c.Last); err != nil {
		return w, err
	}
	after, err := f.cluster.CPU()
	if err != nil {
		return w, err
	}
	seconds := time.Since(began).Seconds()
	w = Work{Gateways: len(f.cluster.Endpoints()), CPU: make(map[string]time.Duration), Events: float64(events.Load()-from) / seconds}
	for process, used := range after {
		for _, role := range roles {
			if strings.HasPrefix(process, role) {
				w.CPU[role] += time.Duration(float64(used-before[process]) / seconds)
			}
		}
	}
	return w, nil
}

// WriteGateways writes a table.
func WriteGateways(out io.Writer, cfg Gateways, all []Work) error {
	caption := fmt.Sprintf("%d members, %d watchers of %d keys on each gateway, %d puts per second; CPU in ms per second, summed over the processes of each daemon; median of %d\n\n", cfg.Members, cfg.Watchers, cfg.Keys, cfg.Rate, cfg.Rounds)
	caption += bench.SplitNote + "\n\n"
	return bench.WriteTable(out, caption, "gateways | events/s | "+strings.Join(roles, " | "), all, func(w Work) string {
		row := fmt.Sprintf("%d | %.0f", w.Gateways, w.Events)
		for _, role := range roles {
			row += fmt.Sprintf(" | %.1f", bench.Micros(w.CPU[role])/1000)
		}
		return row
	})
}

func gatewaysCommand() *cobra.Command {
	cfg := DefaultGateways()
	cmd := &cobra.Command{
		Use:   "gateways",
		Short: "Measure each daemon's CPU usage as gateways and watchers are added",
		Long:  "Starts a split cluster for each gateway count, with the same number of watchers on every gateway.\nMeasures the CPU usage of each daemon while a client writes at a constant rate.",
		Args:  cobra.NoArgs,
		RunE:  bench.RunAndWrite(&cfg, &cfg.Clusters, RunGateways, WriteGateways),
	}
	cfg.AddFlags(cmd.Flags())
	return cmd
}
