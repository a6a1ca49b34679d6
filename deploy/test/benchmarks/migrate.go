package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// migrateStopMax is the goal for the time without writes.
	migrateStopMax = 5 * time.Second
	// migrateLoadMargin is how long the load runs before the cut-over, and after the new cluster's first write.
	migrateLoadMargin = time.Second
	// migrateTimeout limits the migration of one cluster, including the preload.
	migrateTimeout = time.Hour
)

// migrateConfig holds the flags of "benchmarks migrate".
type migrateConfig struct {
	bench.Clusters
	keys, rate int
}

// migrateResult is the measurement of one migration.
type migrateResult struct {
	source harness.Kind
	// ready is the time from the start of the migrations until all were ready for the cut-over.
	ready time.Duration
	// finished and serving are the times from the cut-over until all migrations had exited, and until every new
	// member served a read.
	finished, serving time.Duration
	loadResult
}

func migrateCommand() *cobra.Command {
	c := migrateConfig{Clusters: bench.Clusters{Members: 3, Engine: "badger", TargetList: string(harness.Etcd34)}}
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Measure how long a migration from etcd stops writes",
		Long: `Starts a cluster, preloads it, and moves it to Quartet with "quartet migrate" while one client writes and
another watches. The new members take over the addresses of the old ones, which are stopped with SIGKILL.
The command fails if writes stop for more than 5 s, an acknowledged write is lost, or the watch misses an event.`,
		Example: "  go run ./deploy/test/benchmarks migrate\n  go run ./deploy/test/benchmarks migrate --targets etcd37 --keys 10000",
		Args:    cobra.NoArgs,
		RunE: bench.RunAndWrite(&c, &c.Clusters, runMigrations, func(w io.Writer, c migrateConfig, results []migrateResult) error {
			err := writeMigrations(w, c, results)
			for _, r := range results {
				err = errors.Join(err, r.check())
				if r.stopped > migrateStopMax {
					err = errors.Join(err, fmt.Errorf("%s: writes stopped for %v, and the goal is %v", r.source, r.stopped, migrateStopMax))
				}
			}
			return err
		}),
	}
	c.AddClusterFlags(cmd.Flags())
	cmd.Flags().Lookup("targets").Usage = "comma-separated clusters to start and migrate from: etcd34, etcd37, compact"
	cmd.Flags().Lookup("engine").Usage = "storage engine of Quartet's stores: badger, pebble, or one that the started program has registered"
	cmd.Flags().IntVar(&c.keys, "keys", 1_000_000, "number of keys to preload, with values of 256 bytes")
	cmd.Flags().IntVar(&c.rate, "rate", 200, "puts per second during the migration")
	return cmd
}

func runMigrations(ctx context.Context, c migrateConfig, log *slog.Logger) (results []migrateResult, err error) {
	err = errors.Join(checkClusters(&c.Clusters, 1, harness.Etcd34, harness.Etcd37, harness.Compact), bench.AtLeast("keys", c.keys, 0), bench.Positive("rate", c.rate))
	if err != nil {
		return nil, err
	}
	return runTargets(ctx, &c.Clusters, log, c.measure)
}

func (c *migrateConfig) measure(ctx context.Context, f *fixture) (r migrateResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, migrateTimeout)
	defer cancel()
	program, err := f.bins.Of(ctx, harness.Compact)
	if err != nil {
		return r, err
	}
	cluster := f.cluster
	f.log.Info("preloading", "keys", c.keys)
	err = bench.PutBatches(ctx, f.client, c.keys, loadPutsPerTxn, loadClients, func(n int) clientv3.Op {
		if n%loadPutsPerTxn == 0 {
			c.Progress.Report("preloading", int64(n), int64(c.keys))
		}
		return clientv3.OpPut(podKey(n), randomValue(podValueBytes))
	})
	if err != nil {
		return r, err
	}
	load, err := startMigrateLoad(ctx, f, c.rate)
	if err != nil {
		return r, err
	}

	f.log.Info("migrating")
	began := time.Now()
	migrations, running := errgroup.WithContext(ctx)
	defer func() { cancel(); _ = migrations.Wait() }() // an error of a migration is returned below
	ready := make(chan struct{}, c.Members)
	for _, m := range cluster.Members() {
		migrations.Go(func() error { return c.migrateMember(running, program, cluster, m, ready) })
	}
	for range c.Members {
		select {
		case <-ready:
		case <-running.Done():
			return r, migrations.Wait()
		}
	}
	r.source, r.ready = cluster.Kind(), time.Since(began)
	if err := clock.Sleep(ctx, migrateLoadMargin); err != nil {
		return r, err
	}

	f.log.Info("cutting over")
	began = time.Now()
	if out, err := exec.CommandContext(ctx, program, "migrate", "cut-over", fromEndpoints(cluster)).CombinedOutput(); err != nil {
		return r, fmt.Errorf("cut over: %w: %s", err, out)
	}
	if err := migrations.Wait(); err != nil {
		return r, err
	}
	r.finished = time.Since(began)
	if err := c.replaceMembers(ctx, program, cluster); err != nil {
		return r, fmt.Errorf("start the new members: %w\n%s", err, cluster.LogTails(10))
	}
	r.serving = time.Since(began)
	r.loadResult, err = load.finish(ctx, began)
	return r, err
}

func fromEndpoints(cluster *harness.Cluster) string {
	return "--from-endpoints=" + strings.Join(cluster.Endpoints(), ",")
}

func migratedDir(cluster *harness.Cluster, m harness.Member) string {
	return cluster.DataDir(m.Name) + ".quartet"
}

// migrateMember runs "quartet migrate" for one member, and sends to ready once.
func (c *migrateConfig) migrateMember(ctx context.Context, program string, cluster *harness.Cluster, m harness.Member, ready chan<- struct{}) error {
	var initial []string
	for _, peer := range cluster.Members() {
		initial = append(initial, peer.Name+"=http://"+peer.Peer)
	}
	cmd := exec.CommandContext(ctx, program, "migrate", fromEndpoints(cluster), "--data-dir", migratedDir(cluster, m), "--engine", c.Engine,
		"--name", m.Name, "--initial-advertise-peer-urls", "http://"+m.Peer, "--initial-cluster", strings.Join(initial, ","))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines, sent := bufio.NewScanner(stdout), false; lines.Scan(); {
		if !sent && strings.HasPrefix(lines.Text(), "ready for the cut-over") {
			ready <- struct{}{}
			sent = true
		}
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("migrate %s: %w\n%s", m.Name, err, &stderr)
	}
	return nil
}

// replaceMembers kills the source and starts Quartet with the same command lines on the migrated directories.
func (c *migrateConfig) replaceMembers(ctx context.Context, program string, cluster *harness.Cluster) error {
	launcher := program
	if !cluster.Kind().Quartet() {
		// The script turns etcd's command line into that of a member.
		launcher = filepath.Join(cluster.Dir(), "member.sh")
		script := fmt.Sprintf("#!/bin/sh\nexec '%s' member --engine %s \"$@\"\n", strings.ReplaceAll(program, "'", `'\''`), c.Engine)
		if err := os.WriteFile(launcher, []byte(script), 0o700); err != nil {
			return err
		}
	}
	var kills errgroup.Group
	for _, m := range cluster.Members() {
		kills.Go(func() error { return cluster.Kill(ctx, m.Name) })
	}
	if err := kills.Wait(); err != nil {
		return err
	}
	for _, m := range cluster.Members() {
		dir := cluster.DataDir(m.Name)
		if err := errors.Join(os.Rename(dir, dir+".source"), os.Rename(migratedDir(cluster, m), dir)); err != nil {
			return err
		}
		if err := cluster.RestartAs(m.Name, launcher); err != nil {
			return err
		}
	}
	return cluster.WaitReady(ctx)
}

// check returns an error if the migration lost a write or an event.
func (r migrateResult) check() error {
	if r.lost > 0 || r.missed > 0 {
		return fmt.Errorf("%s: %d acknowledged writes are lost, and the watch missed %d events", r.source, r.lost, r.missed)
	}
	return nil
}

func writeMigrations(w io.Writer, c migrateConfig, results []migrateResult) error {
	const header = "source | keys | ready after, s | cut-over to finished, s | cut-over to serving, s | writes stopped, s " +
		"| acknowledged writes | lost | events missed"
	return bench.WriteTable(w, "", header, results, func(r migrateResult) string {
		return fmt.Sprintf("%s | %d | %.1f | %.2f | %.2f | %.2f | %d | %d | %d", r.source, c.keys,
			r.ready.Seconds(), r.finished.Seconds(), r.serving.Seconds(), r.stopped.Seconds(), r.acknowledged, r.lost, r.missed)
	})
}
