package robustness

import (
	"context"
	"flag"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/deploy/test/workload"
)

var (
	targets  = flag.String("targets", "split", "comma-separated kinds of cluster")
	duration = flag.Duration("duration", 25*time.Second, "how long to disturb each cluster")
	chosen   = flag.String("faults", "", "comma-separated faults; the default depends on the groups of tests")
	engines  = flag.String("engine", "", "comma-separated storage engines of the members; default: badger")
	running  = flag.String("endpoints", "", "comma-separated host:port of a Quartet that runs already, and that somebody else disturbs until this is interrupted")
	clocks   = flag.Bool("clocks", false, "let the wall clocks of all processes jump; Go's library is compiled for it")
	seed     = flag.Uint64("seed", 0, "of faults and calls; 0 takes a new one")
)

const (
	startWithin = 5 * time.Minute
	// endWithin is for everything after the last fault.
	endWithin = 4 * time.Minute
)

// TestPromisesUnderFaults disturbs a cluster of each kind, on machines of its own.
func TestPromisesUnderFaults(t *testing.T) {
	if !chosenByFlag() {
		tier.Slow.Require(t)
	}
	if *running != "" {
		for _, finding := range run(t, trial{kind: harness.Running, endpoints: strings.Split(*running, ","), lasts: *duration}) {
			t.Error(finding)
		}
		return
	}
	kinds, err := harness.ParseKinds(*targets)
	if err != nil {
		t.Fatal(err)
	}
	bins := harness.NewBinaries(t.TempDir())
	if *clocks && bins.Quartet == "" {
		if bins.Overlay, err = jumpingClocks(t.Context(), t.TempDir()); err != nil {
			t.Fatal(err)
		}
	}
	programs, err := bins.Environment(t.Context(), kinds)
	if err != nil {
		t.Fatal(err)
	}
	own, err := machines.InOwnNamespaces(t, programs...)
	switch {
	case err == nil && !own:
		return // it is done
	case err != nil && os.Getenv("CI") != "":
		t.Fatal(err)
	case err != nil:
		t.Logf("networks and disks are not disturbed: %v", err)
	}
	names := defaultFaults(tier.Release.Selected())
	if *chosen != "" {
		names = strings.Split(*chosen, ",")
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			for _, finding := range run(t, trial{kind: kind, bins: bins, own: own, faults: names, lasts: *duration}) {
				t.Error(finding)
			}
		})
	}
}

// defaultFaults returns the names of the faults. Unless all is set, it omits those that need --self-heal, and power-cut.
// A power cut soon after a kill or a failed fsync can cause a legitimate rebuild, which that fault reports.
func defaultFaults(all bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(faults)), func(name string) bool {
		return (needsSelfHeal(name) || name == "power-cut") && !all
	})
}

// chosenByFlag reports whether the command line has a flag of this package, which asks for a run.
func chosenByFlag() (chosen bool) {
	flag.Visit(func(f *flag.Flag) { chosen = chosen || !strings.HasPrefix(f.Name, "test.") })
	return chosen
}

// trial is what to disturb, how and how long.
type trial struct {
	kind      harness.Kind
	endpoints []string // of a running one
	bins      *harness.Binaries
	own       bool // on machines of its own
	faults    []string
	lasts     time.Duration
	members   int           // 0 means 3
	pause     time.Duration // between two calls of a client; 0 selects the workload's default
	// script replaces the random faults, and the load ends when it returns. prepare runs before the load starts.
	script, prepare func(*testing.T, *scene)
}

// options describes the cluster of the trial. go test -artifacts keeps the data and logs of a script.
func (tr trial) options(t *testing.T) harness.Options {
	o := harness.Options{Kind: tr.kind, Endpoints: tr.endpoints, Binaries: tr.bins, Members: tr.members, Engine: *engines, Dir: t.TempDir()}
	o.SelfHeal = tr.script != nil || slices.ContainsFunc(tr.faults, needsSelfHeal)
	for _, command := range []string{"MEMBER", "CONSENSUSD", "STORED"} {
		o.Env = append(o.Env, "QUARTET_"+command+"_REPAIRS_PER_DAY=10000")
	}
	if tr.script != nil {
		o.Dir = t.ArtifactDir()
		o.Place = func(string) harness.Place { return harness.Place{Host: "127.0.0.1"} } // no supervisor
	}
	return o
}

// run disturbs a cluster for a while, or until it is interrupted, and returns the
// promises that it broke.
func run(t *testing.T, trial trial) (findings []string) {
	seed := *seed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	if trial.script == nil {
		t.Logf("again: go test ./deploy/test/robustness -targets %s -duration %v -seed %d -faults=%s -engine=%s",
			trial.kind, trial.lasts, seed, strings.Join(trial.faults, ","), *engines)
	}
	startCtx, cancel := context.WithTimeout(t.Context(), startWithin)
	defer cancel()
	s, err := start(startCtx, trial.options(t), trial.own && trial.kind != harness.Up)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if t.Failed() || len(findings) > 0 {
			t.Log(s.LogTails(25))
		}
		if err := s.close(); err != nil {
			t.Error(err)
		}
	}()
	if trial.prepare != nil {
		trial.prepare(t, s)
	}
	all, cancel := context.WithTimeout(t.Context(), trial.lasts+endWithin)
	defer cancel()
	s.load, err = workload.Start(all, workload.Config{Endpoints: s.Endpoints(), Seed: seed, Pause: trial.pause})
	if err != nil {
		t.Fatal(err)
	}
	defer s.load.Close()
	ctx, stop := context.WithTimeout(all, trial.lasts)
	defer stop()
	ctx, ignore := signal.NotifyContext(ctx, os.Interrupt)
	defer ignore()
	defer context.AfterFunc(ctx, s.load.Stop)() // the last fault may take much longer
	if trial.script != nil {
		trial.script(t, s)
		stop()
	}
	done, err := disturb(ctx, s, s.possible(trial.faults), rand.New(rand.NewPCG(seed, math.MaxUint64)))
	s.load.Stop()
	t.Logf("%v, %d faults: %s", s.load, len(done), strings.Join(done, "; "))
	if err != nil { // the cluster is not whole
		return append(s.load.EarlyExpiries(), err.Error())
	}
	compared := members
	if trial.kind == harness.Running {
		compared = 0
	}
	return s.load.Check(all, s.Endpoints(), compared, t.ArtifactDir())
}
