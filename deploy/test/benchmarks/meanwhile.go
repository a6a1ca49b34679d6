package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Meanwhile says what to do to a cluster while clients write and read at a steady
// rate, and how much of it.
type Meanwhile struct {
	bench.Clusters
	Events    []string
	Rounds    int           // of each event on each target
	Rate      int           // puts a second, and gets
	Rest      time.Duration // measured before and after
	Last      time.Duration // of events that end by the clock
	Keys      int           // that are listed, overwritten and compacted
	Lists     int           // that are read at a time
	ListRate  float64       // lists that are begun a second; 0: the next one at once
	Elsewhere bool          // who lists takes no core that anybody else wants
	Revisions int           // that a watcher is behind
	Leases    int           // that end together
	FillMiB   int           // that a joining member has to get
}

// DefaultMeanwhile is what two cores can bear.
func DefaultMeanwhile() Meanwhile {
	return Meanwhile{
		Clusters: bench.Clusters{Members: 3, Engine: "badger"}, Events: eventNames(), Rounds: 1,
		Rate: 500, Rest: 5 * time.Second, Last: 10 * time.Second, Keys: 100_000, Lists: 2, Revisions: 100_000, Leases: 10_000, FillMiB: 2048,
	}
}

// AddFlags declares every field as a flag.
func (c *Meanwhile) AddFlags(f *pflag.FlagSet) {
	c.AddClusterFlags(f)
	f.StringSliceVar(&c.Events, "events", c.Events, "comma-separated events; each event runs on a new cluster")
	f.IntVar(&c.Rounds, "rounds", c.Rounds, "number of rounds of each event; the median is reported")
	f.IntVar(&c.Rate, "rate", c.Rate, "puts per second, and also linearizable gets per second")
	f.DurationVar(&c.Rest, "rest", c.Rest, "duration of the measurements before and after the event")
	f.DurationVar(&c.Last, "last", c.Last, "duration of the list and nothing events")
	f.IntVar(&c.Keys, "keys", c.Keys, "number of keys that are listed, overwritten and compacted")
	f.IntVar(&c.Lists, "lists", c.Lists, "number of concurrent list requests")
	f.Float64Var(&c.ListRate, "list-rate", c.ListRate, "list requests to start per second; 0 means no limit")
	f.BoolVar(&c.Elsewhere, "lists-elsewhere", c.Elsewhere, "run the listing client at idle CPU priority (Linux only)")
	f.IntVar(&c.Revisions, "revisions", c.Revisions, "number of revisions that the watcher reads in the catch-up event")
	f.IntVar(&c.Leases, "leases", c.Leases, "number of leases that expire within one second in the expire event")
	f.IntVar(&c.FillMiB, "fill", c.FillMiB, "data to preload for the join event, in MiB")
}

// Validate reports every violation at once, and reads the list of targets.
func (c *Meanwhile) Validate() error {
	err := errors.Join(checkClusters(&c.Clusters, 1, harness.Kinds()...), bench.OneOf("events", eventNames(), c.Events...), bench.AtLeast("list-rate", c.ListRate, 0),
		bench.Positive("rounds", c.Rounds), bench.Positive("rate", c.Rate), bench.Positive("keys", c.Keys), bench.Positive("lists", c.Lists),
		bench.Positive("revisions", c.Revisions), bench.Positive("leases", c.Leases), bench.Positive("fill", c.FillMiB), bench.Positive("rest", c.Rest), bench.Positive("last", c.Last))
	for _, name := range c.Events {
		if events[name].grows && slices.Contains(c.Targets, harness.Up) {
			err = errors.Join(err, fmt.Errorf("--events %s: the target up cannot add a member; remove the event or the target", name))
		}
	}
	return err
}

// RunMeanwhile measures each event on each target, round by round.
func RunMeanwhile(ctx context.Context, cfg Meanwhile, log *slog.Logger) ([]Interference, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	var jobs []job[Interference]
	for _, name := range cfg.Events {
		for _, kind := range cfg.Targets {
			jobs = append(jobs, job[Interference]{name + " on " + string(kind), cfg.Options(kind, nil),
				func(ctx context.Context, f *fixture) (Interference, error) { return interfere(ctx, cfg, f, name) }})
		}
	}
	results, err := runJobs(ctx, &cfg.Clusters, log, cfg.Rounds, jobs)
	return reduceRounds(results, middle), err
}

// interfere measures the latency of puts, gets and a watch before, during and after the named event.
func interfere(ctx context.Context, cfg Meanwhile, f *fixture, name string) (Interference, error) {
	e, s, cl := events[name], &scene{fixture: f, cfg: cfg}, f.client
	if err := e.prepare(ctx, s); err != nil {
		return Interference{}, fmt.Errorf("prepare: %w", err)
	}
	beating, stop := context.WithCancel(ctx)
	defer stop()
	start := now()
	var heard pulse
	news := cl.Watch(beating, "pulse/", clientv3.WithPrefix())
	puts := f.startPulse(beating, cfg.Rate, func(ctx context.Context, n int) error {
		_, err := cl.Put(ctx, fmt.Sprintf("pulse/%d", n%cfg.Keys), strconv.FormatInt(int64(time.Since(start.Time)), 10))
		return err
	})
	gets := f.startPulse(beating, cfg.Rate, func(ctx context.Context, n int) error {
		_, err := cl.Get(ctx, fmt.Sprintf("pulse/%d", rand.IntN(max(n, 1))%cfg.Keys))
		return err
	})
	f.tasks.Go(func() { heard.hear(news, start.Time) })
	if err := clock.Sleep(ctx, cfg.Rest); err != nil {
		return Interference{}, err
	}
	began := now()
	if err := e.run(ctx, s); err != nil {
		return Interference{}, err
	}
	ended := now()
	if err := clock.Sleep(ctx, cfg.Rest); err != nil {
		return Interference{}, err
	}
	cores := [phases]float64{began.cores(start), ended.cores(began), now().cores(ended)}
	stop()
	f.tasks.Wait()
	r := Interference{Event: name, Target: string(f.cluster.Kind()), Took: ended.Sub(began.Time), Cores: cores,
		Puts: puts.spreads(began.Time, ended.Time), Gets: gets.spreads(began.Time, ended.Time), Events: heard.spreads(began.Time, ended.Time)}
	f.log.Info("measured", "took", r.Took, "puts_p99_ms", millis(r.Puts, p99), "gets_p99_ms", millis(r.Gets, p99), "cores", course(cores))
	return r, nil
}

// pulse makes calls at a steady rate, whatever the answers take, so that a call
// that has to wait counts as much as those that would have come meanwhile.
type pulse struct {
	period time.Duration
	call   func(ctx context.Context, n int) error
	stop   func() // cancels the calls and waits for them; set by startPulse
	mu     sync.Mutex
	beats  []beat
}

type beat struct {
	due    time.Time
	took   time.Duration
	failed bool
}

const (
	// pulseWithin bounds a call.
	pulseWithin = 30 * time.Second
	// pulseCallsMax is how many calls may be under way; more are not begun, and
	// count as late once there is room.
	pulseCallsMax = 5000
)

func newPulse(rate int, call func(context.Context, int) error) *pulse {
	return &pulse{period: time.Second / time.Duration(rate), call: call}
}

// run returns when ctx has ended and all calls have.
func (p *pulse) run(ctx context.Context) {
	room := make(chan struct{}, pulseCallsMax)
	var calls sync.WaitGroup
	defer calls.Wait()
	began := time.Now()
	for n := 0; ; n++ {
		due := began.Add(time.Duration(n) * p.period)
		if clock.Sleep(ctx, time.Until(due)) != nil {
			return
		}
		select {
		case room <- struct{}{}:
		case <-ctx.Done():
			return
		}
		calls.Go(func() {
			defer func() { <-room }()
			p.beat(ctx, n, due)
		})
	}
}

func (p *pulse) beat(ctx context.Context, n int, due time.Time) {
	// The call must not inherit a deadline of ctx. gRPC compares a deadline with the clock, so it can fail the
	// call before ctx has ended, and the end of the measurement would count as a failure of the cluster.
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), pulseWithin)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	err := p.call(limited, n)
	if ctx.Err() != nil {
		return // cut off by the end
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.beats = append(p.beats, beat{due, time.Since(due), err != nil})
}

// hear takes events for calls: each value is when its put began, since start.
func (p *pulse) hear(news clientv3.WatchChan, start time.Time) {
	for resp := range news {
		for _, e := range resp.Events {
			since, err := strconv.ParseInt(string(e.Kv.Value), 10, 64)
			put := start.Add(time.Duration(since))
			p.beats = append(p.beats, beat{put, time.Since(put), err != nil})
		}
	}
}

// spreads sorts the calls by when they were due: before the event, during, after.
func (p *pulse) spreads(began, ended time.Time) (s [phases]Spread) {
	var took [phases][]time.Duration
	for _, b := range p.beats {
		phase := during
		switch {
		case b.due.Before(began):
			phase = before
		case b.due.After(ended):
			phase = after
		}
		took[phase] = append(took[phase], b.took)
		if b.failed {
			s[phase].Failed++
		}
	}
	for phase, all := range took {
		if len(all) == 0 {
			continue
		}
		slices.Sort(all)
		s[phase].P50, s[phase].P90, s[phase].P99, s[phase].Max = bench.Percentile(all, 50), bench.Percentile(all, 90), bench.Percentile(all, 99), all[len(all)-1]
	}
	return s
}

func meanwhileCommand() *cobra.Command {
	cfg := DefaultMeanwhile()
	cmd := &cobra.Command{
		Use:   "meanwhile",
		Short: "Measure how expensive operations affect the latency of other clients",
		Long: "Starts each target and sends puts and gets at a constant rate. Reports their latency before, during and\n" +
			"after an expensive event. The events are: " + strings.Join(eventNames(), ", ") + ".",
		Example: "  go run ./deploy/test/benchmarks meanwhile --targets compact,etcd37 --events join,list",
		Args:    cobra.NoArgs,
		RunE:    bench.RunAndWrite(&cfg, &cfg.Clusters, RunMeanwhile, WriteMeanwhile),
	}
	cfg.AddFlags(cmd.Flags())
	return cmd
}
