package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// counts is the configuration of "benchmarks counts".
type counts struct {
	bench.Clusters
	previous  string // the program of an older Quartet, or empty
	workloads []string
	duration  time.Duration
	rate      float64
	verbose   bool
}

// countedWorkload is the work of a single client.
type countedWorkload struct {
	name     string
	follower bool      // the client connects to a follower instead of the leader
	op       operation // nil for an idle cluster, whose counts are per second
}

var countedWorkloads = []countedWorkload{
	{name: "idle"},
	{name: "put-leader", op: putAnyPod},
	{name: "put-follower", op: putAnyPod, follower: true},
	{name: "get-leader", op: getAnyPod(countedKeys)},
	{name: "get-follower", op: getAnyPod(countedKeys), follower: true},
}

const (
	// countedKeys is the number of keys that the gets read.
	countedKeys = 100
	// countedRest precedes each workload, so that work deferred by the previous workload is not counted.
	countedRest = 300 * time.Millisecond
	// traceTimeout limits the download of a trace, beyond the duration of the trace.
	traceTimeout = 30 * time.Second
	// listedMin is the lowest count per operation that --verbose lists.
	listedMin = 0.05
)

func countedWorkloadNames() (names []string) {
	for _, w := range countedWorkloads {
		names = append(names, w.name)
	}
	return names
}

func defaultCounts() counts {
	return counts{
		Clusters:  bench.Clusters{Members: 3, Engine: "badger", TargetList: "compact,split,etcd37"},
		workloads: countedWorkloadNames(), duration: 2 * time.Second,
	}
}

func countsCommand() *cobra.Command {
	c := defaultCounts()
	cmd := &cobra.Command{
		Use:   "counts",
		Short: "Count the messages, system calls and wake-ups that one request causes",
		Long: `Sends puts and linearizable gets from a single client, to the leader and to a follower. Prints counts per
request, and per second for an idle cluster. Each count is the sum over all server processes and includes
their background work. Linux only.

The kernel provides these counts:
  TCP segments       segments with data between server processes; one segment can carry several messages
  reads, writes      system calls of the read and write families; fdatasync, futex and epoll are not counted
  context switches   voluntary and involuntary, of all threads

Each workload then runs again under Go's execution tracer, which provides the other counts. They omit the
goroutines of the Go runtime. They are missing for split clusters, whose daemons serve no traces.
  gRPC hand-offs     goroutines that grpc-go unblocked or started, such as a handler or a connection's writer
  stage hand-offs    goroutines that any other code unblocked or started
  timer wake-ups     goroutines that a timer unblocked or started
  network wake-ups   goroutines that a ready socket unblocked`,
		Example: "  go run ./deploy/test/benchmarks counts --previous-binary old/quartet\n" +
			"  go run ./deploy/test/benchmarks counts --targets compact --workloads put-leader --verbose",
		Args: cobra.NoArgs,
		RunE: bench.RunAndWrite(&c, &c.Clusters, runCounts, func(w io.Writer, c counts, lines []countLine) error {
			return writeCounts(w, lines, c.verbose)
		}),
	}
	f := cmd.Flags()
	c.AddClusterFlags(f)
	f.StringVar(&c.previous, "previous-binary", "", "an older quartet program to measure as well")
	f.StringSliceVar(&c.workloads, "workloads", c.workloads, "workloads to run")
	f.DurationVar(&c.duration, "duration", c.duration, "duration of each of the two runs of a workload")
	f.Float64Var(&c.rate, "rate", c.rate, "requests to start per second; 0 sends each request when the previous one has completed")
	f.BoolVar(&c.verbose, "verbose", c.verbose, "also list the wake-ups by waking and woken function")
	return cmd
}

// check reports every invalid flag, and reads the list of targets.
func (c *counts) check() error {
	errs := []error{checkClusters(&c.Clusters, 2, harness.Compact, harness.Split, harness.Etcd37),
		bench.OneOf("workloads", countedWorkloadNames(), c.workloads...), bench.AtLeast("rate", c.rate, 0)}
	if c.duration < time.Second || c.duration%time.Second != 0 {
		errs = append(errs, fmt.Errorf("--duration %v: use a whole number of seconds, at least 1s", c.duration))
	}
	return errors.Join(errs...)
}

// countLine holds the counts of one workload on one cluster, per request or per idle second.
type countLine struct {
	workload, target                         string
	segments, reads, writes, contextSwitches float64
	// leader and followers are nil if the servers were not traced. followers is the sum over all followers.
	leader, followers map[wakeUp]float64
}

// runCounts returns the lines of the targets that have completed, also with an error.
func runCounts(ctx context.Context, c counts, log *slog.Logger) (lines []countLine, err error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	var jobs []job[[]countLine]
	for _, who := range contendersOf(c.Targets, nil, c.previous) {
		options := c.Options(who.kind, who.bins)
		if who.kind != harness.Split {
			options.Args = append(options.Args, "--enable-pprof")
		}
		jobs = append(jobs, job[[]countLine]{who.name(), options,
			func(ctx context.Context, f *fixture) ([]countLine, error) {
				return c.countCluster(ctx, f.cluster, who.name())
			}})
	}
	results, err := runJobs(ctx, &c.Clusters, log, 1, jobs)
	lines = slices.Concat(slices.Concat(results...)...)
	slices.SortStableFunc(lines, func(a, b countLine) int {
		return slices.Index(c.workloads, a.workload) - slices.Index(c.workloads, b.workload)
	})
	return lines, err
}

// countCluster runs the selected workloads.
func (c *counts) countCluster(ctx context.Context, cluster *harness.Cluster, name string) (lines []countLine, err error) {
	for _, w := range countedWorkloads {
		if !slices.Contains(c.workloads, w.name) {
			continue
		}
		line := countLine{workload: w.name, target: name}
		if err := c.countWorkload(ctx, cluster, w, &line); err != nil {
			return lines, fmt.Errorf("%s: %w", w.name, err)
		}
		lines = append(lines, line)
	}
	return lines, nil
}

// countWorkload runs a workload twice, because the tracer adds system calls and context switches.
func (c *counts) countWorkload(ctx context.Context, cluster *harness.Cluster, w countedWorkload, line *countLine) error {
	number, leader, err := cluster.Leader(ctx)
	if err != nil {
		return err
	}
	endpoint := leader
	if w.follower {
		endpoint = cluster.Endpoints()[number%c.Members]
	}
	client, err := cluster.Client(endpoint)
	if err != nil {
		return err
	}
	defer client.Close()
	for n := 0; w.op != nil && n < countedKeys; n++ {
		if _, err := client.Put(ctx, podKey(n), randomValue(podValueBytes)); err != nil {
			return err
		}
	}
	if err := clock.Sleep(ctx, countedRest); err != nil {
		return err
	}
	single := singleClient{client: client, op: w.op, rate: c.rate}
	if err := line.countActivity(ctx, cluster, single, c.duration); err != nil || cluster.Kind() == harness.Split {
		return err
	}
	return line.countWakeUps(ctx, cluster.Endpoints(), leader, single, c.duration)
}

// singleClient repeats one operation.
type singleClient struct {
	client *clientv3.Client
	op     operation // nil sends nothing
	rate   float64
}

// during repeats the operation until observe returns. The function that it returns gives the number of
// operations that completed in an interval, or the seconds of the interval if there is no operation.
func (s singleClient) during(ctx context.Context, observe func() error) (units func(from, to time.Time) float64, err error) {
	if s.op == nil {
		return func(from, to time.Time) float64 { return to.Sub(from).Seconds() }, observe()
	}
	l := bench.NewLoad(bench.Config{Clients: 1, Rate: s.rate}, s.client)
	var observer errgroup.Group
	observer.Go(func() error {
		defer l.Stop()
		return observe()
	})
	var completed []time.Time
	_, err = bench.Each(ctx, l, func(ctx context.Context, worker, _ int) error {
		defer func() { completed = append(completed, time.Now()) }()
		return s.op(ctx, l, worker)
	})
	return func(from, to time.Time) float64 {
		first, _ := slices.BinarySearchFunc(completed, from, time.Time.Compare)
		end, _ := slices.BinarySearchFunc(completed, to, time.Time.Compare)
		return float64(end - first)
	}, errors.Join(err, observer.Wait())
}

// countActivity sets the counts that the kernel provides.
func (l *countLine) countActivity(ctx context.Context, cluster *harness.Cluster, s singleClient, d time.Duration) error {
	first, err := cluster.Activities()
	if err != nil {
		return err
	}
	began := time.Now()
	units, err := s.during(ctx, func() error { return clock.Sleep(ctx, d) })
	if err != nil {
		return err
	}
	n := units(began, time.Now())
	last, err := cluster.Activities()
	for name, a := range last {
		l.segments += float64(a.Segments-first[name].Segments) / n
		l.reads += float64(a.Reads-first[name].Reads) / n
		l.writes += float64(a.Writes-first[name].Writes) / n
		l.contextSwitches += float64(a.ContextSwitches-first[name].ContextSwitches) / n
	}
	return err
}

// countWakeUps sets the counts that the execution traces of the members provide.
func (l *countLine) countWakeUps(ctx context.Context, endpoints []string, leader string, s singleClient, d time.Duration) error {
	traces := make([][]byte, len(endpoints))
	units, err := s.during(ctx, func() error {
		return bench.Times(ctx, len(endpoints), len(endpoints), func(ctx context.Context, i int) (err error) {
			traces[i], err = fetchTrace(ctx, endpoints[i], d)
			return err
		})
	})
	if err != nil {
		return err
	}
	l.leader, l.followers = make(map[wakeUp]float64), make(map[wakeUp]float64)
	for i, endpoint := range endpoints {
		traced, err := readWakeUps(bytes.NewReader(traces[i]))
		if err != nil {
			return fmt.Errorf("reading the trace of %s: %w", endpoint, err)
		}
		role, n := l.followers, units(traced.began, traced.ended)
		if n == 0 {
			return fmt.Errorf("no request completed during the trace of %s; increase --duration or --rate", endpoint)
		}
		if endpoint == leader {
			role = l.leader
		}
		for w, count := range traced.counts {
			role[w] += float64(count) / n
		}
	}
	return nil
}

// fetchTrace records the execution trace of a member that runs with --enable-pprof.
func fetchTrace(ctx context.Context, endpoint string, d time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, d+traceTimeout)
	defer cancel()
	url := fmt.Sprintf("http://%s/debug/pprof/trace?seconds=%d", endpoint, d/time.Second)
	return httpGet(ctx, url)
}

// writeCounts writes the lines as a Markdown table. With verbose, a list of the wake-ups follows.
func writeCounts(w io.Writer, lines []countLine, verbose bool) error {
	var b strings.Builder
	for _, l := range lines {
		if verbose && l.leader != nil {
			listWakeUps(&b, fmt.Sprintf("%s on %s, the leader", l.workload, l.target), l.leader)
			listWakeUps(&b, fmt.Sprintf("%s on %s, all followers", l.workload, l.target), l.followers)
		}
	}
	const caption = "Counts per request, or per second when idle, over all servers. The leader's part is in parentheses.\n\n"
	const header = "workload | target | TCP segments | reads | writes | context switches | stage hand-offs | gRPC hand-offs | timer wake-ups | network wake-ups"
	errTable := bench.WriteTable(w, caption, header, lines, func(l countLine) string {
		row := fmt.Sprintf("%s | %s | %.1f | %.1f | %.1f | %.1f", l.workload, l.target, l.segments, l.reads, l.writes, l.contextSwitches)
		if l.leader == nil {
			return row + " | – | – | – | –"
		}
		for _, c := range []cause{byStage, byGRPC, byTimer, byNetwork} {
			row += fmt.Sprintf(" | %.1f (%.1f)", total(l.leader, c)+total(l.followers, c), total(l.leader, c))
		}
		return row
	})
	_, err := io.WriteString(w, b.String())
	return errors.Join(errTable, err)
}

func total(counts map[wakeUp]float64, c cause) (sum float64) {
	for w, n := range counts {
		if w.cause == c {
			sum += n
		}
	}
	return sum
}

// listWakeUps lists the wake-ups by cause, the most frequent first.
func listWakeUps(b *strings.Builder, title string, counts map[wakeUp]float64) {
	fmt.Fprintf(b, "\n%s:\n\n", title)
	for _, w := range slices.SortedFunc(maps.Keys(counts), func(x, y wakeUp) int {
		return cmp.Or(cmp.Compare(x.cause, y.cause), cmp.Compare(counts[y], counts[x]), cmp.Compare(x.waker+x.woken, y.waker+y.woken))
	}) {
		if counts[w] >= listedMin {
			fmt.Fprintf(b, "    %6.2f  %-7s  %s\n", counts[w], w.cause, strings.TrimSpace(w.waker+" -> "+cmp.Or(w.woken, "unknown")))
		}
	}
}
