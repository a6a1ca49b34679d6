package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// backupConfig holds the flags of "benchmarks backup".
type backupConfig struct {
	bench.Clusters
	rate      int           // puts per second
	rounds    int           // pairs of periods, one with the backup and one without
	period    time.Duration // of one measurement
	revisions int           // that the restore applies, at least
	keys      int           // over which the puts are spread
}

// backupResult is the measurement of one source.
type backupResult struct {
	source         harness.Kind
	without, with  []Spread // the latency of puts in each period
	lagMax         time.Duration
	restored       int64 // revisions
	restoreTook    time.Duration
	restorePeakMem int64 // bytes of anonymous memory
}

func (c *backupConfig) check() error {
	return errors.Join(checkClusters(&c.Clusters, 1, harness.Kinds()...), bench.Positive("rate", c.rate), bench.Positive("rounds", c.rounds),
		bench.Positive("period", c.period), bench.Positive("revisions", c.revisions), bench.Positive("keys", c.keys))
}

func runBackup(ctx context.Context, cfg backupConfig, log *slog.Logger) (results []backupResult, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	return runTargets(ctx, &cfg.Clusters, log, cfg.measure)
}

func (c *backupConfig) measure(ctx context.Context, f *fixture) (r backupResult, err error) {
	r.source = f.cluster.Kind()
	t, err := startBackupTrial(ctx, *c, f)
	if err != nil {
		return r, err
	}
	if _, _, err := t.measurePeriod(ctx, true); err != nil {
		return r, fmt.Errorf("warm-up: %w", err)
	}
	for i := range 2 * c.rounds {
		c.Progress.Report("periods", int64(i), int64(2*c.rounds))
		// The order is with, without, without, with, so that a drift affects both sides equally.
		withBackup := i%4 == 0 || i%4 == 3
		puts, lag, err := t.measurePeriod(ctx, withBackup)
		if err != nil {
			return r, err
		}
		f.log.Info("measured", "target", r.source, "backup", withBackup, "p50", puts.P50, "p99", puts.P99, "lag", lag)
		if withBackup {
			r.with, r.lagMax = append(r.with, puts), max(r.lagMax, lag)
		} else {
			r.without = append(r.without, puts)
		}
	}
	last, err := t.growHistory(ctx)
	if err != nil {
		return r, err
	}
	r.restored = last - t.base
	r.restoreTook, r.restorePeakMem, err = t.measureRestore(ctx, last)
	return r, err
}

func writeBackup(w io.Writer, cfg backupConfig, results []backupResult) error {
	caption := fmt.Sprintf("%d members, %d puts per second of %d B, median (range) of %d periods of %v\n\n",
		cfg.Members, cfg.rate, backupValueBytes, cfg.rounds, cfg.period)
	const header = "source | longest lag, s | p99 without backup, ms | p99 with backup, ms | change of p99 " +
		"| restored revisions | restore, revisions/s | restore's peak memory, MiB"
	return bench.WriteTable(w, caption, header, results, func(r backupResult) string {
		without, withoutText := medianP99(r.without)
		with, withText := medianP99(r.with)
		return fmt.Sprintf("%s | %.2f | %s | %s | %+.0f %% | %d | %.0f | %d", r.source, r.lagMax.Seconds(), withoutText, withText,
			100*(with/without-1), r.restored, float64(r.restored)/r.restoreTook.Seconds(), r.restorePeakMem>>20)
	})
}

// medianP99 returns the median of the periods' 99th percentiles in milliseconds, and a text that adds their range.
func medianP99(periods []Spread) (ms float64, text string) {
	of := func(s Spread) float64 { return bench.Micros(s.P99) / 1000 }
	lowest, highest := of(periods[0]), of(periods[0])
	for _, s := range periods {
		lowest, highest = min(lowest, of(s)), max(highest, of(s))
	}
	ms = bench.Median(periods, of)
	return ms, fmt.Sprintf("%.2f (%.2f–%.2f)", ms, lowest, highest)
}

func backupCommand() *cobra.Command {
	cfg := backupConfig{
		Clusters: bench.Clusters{Members: 3, Engine: "badger", TargetList: string(harness.Compact)},
		rate:     1000, rounds: 7, period: 5 * time.Second, revisions: 500_000, keys: 100_000,
	}
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Measure the lag and the cost of a continuous backup, and the speed of a restore",
		Long: `Starts each target and sends puts at a constant rate, in alternating periods with and without
"quartet backup run". Reports the latency of the puts, and the lag: the longest time for which an
acknowledged put was missing from the backup. The backup's target is a directory.

Then it extends the history to --revisions, stops the cluster, and times "quartet backup restore" from
its start to its exit. The memory is the peak of the anonymous memory. The command requires Linux.`,
		Example: "  go run ./deploy/test/benchmarks backup --targets compact,etcd37",
		Args:    cobra.NoArgs,
		RunE:    bench.RunAndWrite(&cfg, &cfg.Clusters, runBackup, writeBackup),
	}
	f := cmd.Flags()
	cfg.AddClusterFlags(f)
	f.IntVar(&cfg.rate, "rate", cfg.rate, "puts per second during the periods")
	f.IntVar(&cfg.rounds, "rounds", cfg.rounds, "number of periods with the backup, and also without it")
	f.DurationVar(&cfg.period, "period", cfg.period, "duration of each period, and of the warm-up")
	f.IntVar(&cfg.revisions, "revisions", cfg.revisions, "minimum number of revisions that the restore applies")
	f.IntVar(&cfg.keys, "keys", cfg.keys, "number of keys over which the puts are spread")
	return cmd
}
