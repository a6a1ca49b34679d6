package simulation

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	lasts    = flag.Duration("for", 0, "real time for which to run random seeds, or to repeat -seed")
	onlySeed = flag.Uint64("seed", 0, "run only this seed")
	matching = flag.String("settings", "", "regular expression that the logged settings of a random seed must match")
	failures = flag.Int("failures", 1, "number of failed runs after which to stop")
	workers  = flag.Int("workers", runtime.NumCPU(), "number of runs at a time")
)

const (
	// These variables make the test program simulate one seed in a directory.
	seedVariable, dirVariable = "QUARTET_SIMULATION_SEED", "QUARTET_SIMULATION_DIR"
	logName, resultName       = "merged.log", "result.json"
	// standstillMax is the real time after which a clock that does not move counts as a deadlock.
	standstillMax = time.Minute
	// releaseSeeds is the last seed that the group Release runs. The seeds up to it include each theme, and both modes.
	releaseSeeds = 16
)

// TestSimulation runs each seed in a process of its own, so that a panic or a deadlock is a finding like any other.
func TestSimulation(t *testing.T) {
	if seed, err := strconv.ParseUint(os.Getenv(seedVariable), 10, 64); err == nil {
		simulate(t, seed, os.Getenv(dirVariable))
	}
	began := time.Now()
	lastSeed := uint64(fixedSeeds)
	if tier.Release.Selected() {
		lastSeed = releaseSeeds
	}
	next := func(run uint64) (uint64, bool) {
		if *lasts > 0 {
			return cmp.Or(*onlySeed, randomSeed(t, *matching)), time.Since(began) < *lasts
		}
		return cmp.Or(*onlySeed, run), run == 1 || (*onlySeed == 0 && run <= lastSeed)
	}
	campaign(t, os.Args[0], next, func(seed uint64, r Result, dir string) bool {
		t.Errorf("seed %d: %s\nschedule:\n  %s\nlog: %s\nagain: go test ./deploy/test/simulation -seed %d -for 10m -timeout 0",
			seed, r.Finding, strings.Join(r.Schedule, "\n  "), filepath.Join(dir, logName), seed)
		*failures--
		return *failures > 0
	})
}

// campaign runs the seeds from next with a test program. Runs are numbered from 1. It passes each failed run to failed,
// and keeps that run's directory. The campaign ends when either function returns false.
func campaign(t *testing.T, program string, next func(run uint64) (seed uint64, ok bool), failed func(seed uint64, r Result, dir string) bool) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	began, seeds := time.Now(), make(chan uint64)
	var (
		running   sync.WaitGroup
		mu        sync.Mutex
		runs      int
		simulated time.Duration
		reached   = map[string]int{}
		reachedBy = map[string]int{} // the number of runs
	)
	for range *workers {
		running.Go(func() {
			for seed := range seeds {
				dir := must(os.MkdirTemp("", fmt.Sprintf("quartet-simulation-%d-", seed)))
				r := runSeed(ctx, program, seed, dir)
				mu.Lock()
				runs, simulated = runs+1, simulated+r.Simulated
				for row, n := range r.Reached {
					reached[row] += n
					reachedBy[row]++
				}
				if r.Finding == "" || ctx.Err() != nil {
					check(os.RemoveAll(dir))
				} else if !failed(seed, r, dir) {
					stop()
				}
				mu.Unlock()
			}
		})
	}
	for run := uint64(1); ctx.Err() == nil; run++ {
		seed, ok := next(run)
		if !ok {
			break
		}
		seeds <- seed
	}
	close(seeds)
	running.Wait()
	report := fmt.Sprintf("%d runs in %v, %.2f simulated hours per minute\n    runs    times  recovery decision or event",
		runs, time.Since(began).Round(time.Second), simulated.Hours()/time.Since(began).Minutes())
	for _, row := range slices.Sorted(maps.Keys(reached)) {
		report += fmt.Sprintf("\n%8d %8d  %s", reachedBy[row], reached[row], row)
	}
	t.Log(report)
}

// randomSeed returns a seed whose settings match a regular expression.
func randomSeed(t *testing.T, matching string) uint64 {
	const attempts = 100_000
	pattern := regexp.MustCompile(matching)
	for range attempts {
		seed := 1 + rand.Uint64N(1e9)
		if pattern.MatchString(fmt.Sprintf("%+v", chooseSettings(seed))) {
			return seed
		}
	}
	t.Fatalf("no settings match %q", matching)
	return 0
}

var (
	crashLine    = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
	scheduleLine = regexp.MustCompile(`(?m)^time=(\S+) level=WARN msg=">>> (.*)"$`)
)

// runSeed starts the process for one seed, and reads what it has left in dir.
func runSeed(ctx context.Context, program string, seed uint64, dir string) (r Result) {
	log := must(os.Create(filepath.Join(dir, logName)))
	defer log.Close()
	cmd := exec.CommandContext(ctx, program, "-test.run=^TestSimulation$")
	cmd.Env = append(cmd.Environ(), fmt.Sprint(seedVariable, "=", seed), dirVariable+"="+dir, "GOMAXPROCS=1", "GOGC=300")
	cmd.Stdout, cmd.Stderr = log, log
	ended := cmd.Run()
	text := must(os.ReadFile(log.Name()))
	if raw, err := os.ReadFile(filepath.Join(dir, resultName)); err != nil || json.Unmarshal(raw, &r) != nil {
		r.Finding = fmt.Sprintf("the simulation has ended with %v %s", ended, crashLine.Find(text))
	}
	for _, line := range scheduleLine.FindAllSubmatch(text, -1) {
		r.Schedule = append(r.Schedule, fmt.Sprintf("%s %s", line[1], line[2]))
	}
	return r
}

// neverDone is a channel on which every watch stream of clientv3 waits. The clock of a bubble stands still while a
// goroutine waits on a channel from outside, and clientv3 has no option for this one.
//
//go:linkname neverDone go.etcd.io/etcd/client/v3.valCtxCh
var neverDone chan struct{}

// simulate runs one seed and ends the process.
func simulate(t *testing.T, seed uint64, dir string) {
	chooseSettings(seed).Bounds.apply()
	var ticks atomic.Int64
	go func() {
		for seen := int64(-1); ticks.Load() != seen; time.Sleep(standstillMax) {
			seen = ticks.Load()
		}
		debug.SetTraceback("all")
		panic("the simulated clock stands still: a goroutine spins, or waits for a mutex whose holder sleeps")
	}()
	synctest.Test(t, func(*testing.T) {
		neverDone = make(chan struct{})
		go func() {
			for range time.Tick(100 * time.Millisecond) {
				ticks.Add(1)
			}
		}()
		check(os.WriteFile(filepath.Join(dir, resultName), must(json.Marshal(Run(seed, dir, os.Stdout))), 0o600))
		os.Exit(0)
	})
}
