package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

var cloudTargets = flag.String("cloud-targets", "etcd37,compact,split", "comma-separated targets of TestCloudDisks")

const (
	cloudBytesPerSecond = 125e6
	// With two voters, as after the loss of a third one, every put waits for the disk of the copy's source.
	cloudMembers       = 2
	cloudPutsPerSecond = 200
	// With values of cloudLargeBytes, a store makes a checkpoint of 64 MiB every five seconds.
	cloudLargeBytes     = 64 << 10
	cloudCheckpointTime = 10 * time.Second
	// The preload is more than the Raft logs of Quartet and etcd retain, so a new member needs a copy.
	cloudPreloadKeys  = 10_000
	cloudPreloadBytes = 16 << 10
	cloudWarmUp       = 3 * time.Second
	cloudRest         = 3 * time.Second
)

// TestCloudDisks gives each voter a disk of 125 MB/s. It logs the latency of puts during checkpoints, and while a new
// member copies data that is not in the page cache. It fails if a put fails or if Quartet's leadership moves.
func TestCloudDisks(t *testing.T) {
	tier.Long.Require(t)
	if os.Geteuid() != 0 {
		t.Skip("loop devices need root")
	}
	kinds, err := harness.ParseKinds(*cloudTargets)
	must(t, err)
	bins := harness.NewBinaries(t.TempDir())
	bins.Fetch = true
	env, err := bins.Environment(t.Context(), kinds)
	must(t, err)
	inside, err := machines.InOwnNamespaces(t, env...)
	if errors.Is(err, machines.ErrUnavailable) {
		t.Skip(err)
	}
	must(t, err)
	if !inside {
		return
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			options := (&bench.Clusters{Members: cloudMembers}).Options(kind, bins)
			options.Dir = t.TempDir()
			if kind.Quartet() {
				options.Args = append(options.Args, "--log-level=info")
			}
			mountCloudDisks(t, options)
			_, err := job[bool]{options: options, measure: func(ctx context.Context, f *fixture) (bool, error) {
				measureCloudDisks(ctx, t, f)
				return true, nil
			}}.run(t.Context(), slog.New(slog.DiscardHandler))
			must(t, err)
		})
	}
}

// mountCloudDisks mounts a volume at the data directory of each initial member.
func mountCloudDisks(t *testing.T, options harness.Options) {
	parent := filepath.Join(options.Dir, "data")
	if options.Kind == harness.Split {
		parent = filepath.Join(parent, "quartet")
	}
	for n := range cloudMembers {
		volume, err := machines.MountVolume(filepath.Join(parent, fmt.Sprint("m", n+1)), t.TempDir(), cloudBytesPerSecond)
		must(t, err)
		t.Cleanup(func() { must(t, volume.Unmount()) })
	}
}

func measureCloudDisks(ctx context.Context, t *testing.T, f *fixture) {
	term := func() uint64 {
		response, err := f.client.Get(ctx, "term")
		must(t, err)
		return response.Header.RaftTerm
	}
	measure := func(name string, valueBytes int, event func() error) {
		firstTerm, began := term(), time.Now()
		puts := f.startPulse(ctx, cloudPutsPerSecond, func(ctx context.Context, n int) error {
			_, err := f.client.Put(ctx, fmt.Sprint(name, "/", n), randomValue(valueBytes))
			return err
		})
		must(t, event())
		puts.stop()
		s, elections := puts.spreads(began, time.Now())[during], term()-firstTerm
		t.Logf("%s, %.1f s: p50 %.1f ms, p99 %.1f ms, max %.1f ms, %d failed puts, %d elections",
			name, time.Since(began).Seconds(), bench.Micros(s.P50)/1000, bench.Micros(s.P99)/1000, bench.Micros(s.Max)/1000, s.Failed, elections)
		if f.cluster.Kind().Quartet() && (s.Failed > 0 || elections > 0) {
			t.Errorf("%s: a put has failed, or the leadership has moved", name)
		}
	}
	measure("warm-up", cloudLargeBytes, func() error { return clock.Sleep(ctx, cloudWarmUp) })
	measure("checkpoints", cloudLargeBytes, func() error { return clock.Sleep(ctx, cloudCheckpointTime) })

	const writers = 16
	must(t, bench.Times(ctx, cloudPreloadKeys, writers, func(ctx context.Context, n int) error {
		_, err := f.client.Put(ctx, fmt.Sprint("preload/", n), randomValue(cloudPreloadBytes))
		return err
	}))
	must(t, clock.Sleep(ctx, cloudRest))
	measure("no event", podValueBytes, func() error { return clock.Sleep(ctx, cloudRest) })
	must(t, evictFiles(f.cluster.Dir()))
	measure("copy", podValueBytes, func() error { return join(ctx, &scene{fixture: f}) })
	const allLines = 100_000
	if f.cluster.Kind().Quartet() && !strings.Contains(f.cluster.LogTails(allLines), "sending a state transfer") {
		t.Error("the new member has needed no copy")
	}
}

// evictFiles drops the files below dir from the page cache. Mapped pages stay, and with them etcd's database.
func evictFiles(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		f, err := filesys.OS().OpenFile(path, os.O_RDONLY)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return errors.Join(f.Evict(), f.Close())
	})
}
