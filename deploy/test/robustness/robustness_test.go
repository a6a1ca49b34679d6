package robustness

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	targets  = flag.String("targets", "split", "comma-separated kinds of cluster")
	duration = flag.Duration("duration", 45*time.Second, "how long to disturb each cluster")
	chosen   = flag.String("faults", strings.Join(defaultFaults(), ","), "what is to happen")
	running  = flag.String("endpoints", "", "comma-separated host:port of a Quartet that runs already, and that somebody else disturbs until this is interrupted")
	clocks   = flag.Bool("clocks", false, "let the wall clocks of all processes jump; Go's library is compiled for it")
	seed     = flag.Uint64("seed", 0, "of faults and calls; 0 takes a new one")
)

const (
	startWithin = 5 * time.Minute
	checkWithin = 2 * time.Minute // one group
	// endWithin is for everything after the last fault.
	endWithin = 4 * time.Minute
	// leasesWithin is for leases that may just have been renewed, and for a lessor
	// that has just begun.
	leasesWithin = 30 * time.Second
	// last is written in the end, so that who follows knows it.
	last = prefix + "~"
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
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			for _, finding := range run(t, trial{kind: kind, bins: bins, own: own, faults: strings.Split(*chosen, ","), lasts: *duration}) {
				t.Error(finding)
			}
		})
	}
}

// defaultFaults returns all faults in the Long tier, and otherwise those that do not need --self-heal.
func defaultFaults() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(faults)), func(name string) bool { return needsSelfHeal(name) && !tier.Long.Selected() })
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
	members   int // 0 means 3
	// script replaces the random faults, and the load ends when it returns. prepare runs before the load starts.
	script, prepare func(*testing.T, *scene)
}

// options describes the cluster of the trial. go test -artifacts keeps the data and logs of a script.
func (tr trial) options(t *testing.T) harness.Options {
	o := harness.Options{Kind: tr.kind, Endpoints: tr.endpoints, Binaries: tr.bins, Members: tr.members, Dir: t.TempDir()}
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
		t.Logf("again: go test ./deploy/test/robustness -targets %s -duration %v -seed %d -faults=%s", trial.kind, trial.lasts, seed, strings.Join(trial.faults, ","))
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
	watched, err := startWatchers(all, s, last)
	if err != nil {
		t.Fatal(err)
	}
	defer watched.Wait()
	defer cancel()
	ctx, stop := context.WithTimeout(all, trial.lasts)
	defer stop()
	ctx, ignore := signal.NotifyContext(ctx, os.Interrupt)
	defer ignore()
	l, err := startCalls(ctx, s, seed)
	if err != nil {
		t.Fatal(err)
	}
	h, err := startLeases(ctx, s, seed)
	if err != nil {
		t.Fatal(err)
	}
	if trial.script != nil {
		trial.script(t, s)
		stop()
	}
	done, err := disturb(ctx, s, s.possible(trial.faults), rand.New(rand.NewPCG(seed, math.MaxUint64)))
	stop()
	l.clients.Wait()
	h.clients.Wait()
	t.Logf("%d calls, %d without an answer, %d leases, %d faults: %s", len(l.history)+len(l.looks), l.unknown, h.ended, len(done), strings.Join(done, "; "))
	if err != nil { // the cluster is not whole
		return append(h.findings, err.Error())
	}
	return append(h.findings, s.compare(t, all, watched, l)...)
}

// compare lets the cluster come to rest, and finds what does not fit to the history
// that it has then.
func (s *scene) compare(t *testing.T, ctx context.Context, watched *sync.WaitGroup, l *load) []string {
	cl, err := s.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	findings := leasesEnd(ctx, cl)
	end, err := cl.Put(ctx, last, "end")
	if err != nil {
		t.Fatal(err)
	}
	watched.Wait()
	is, err := readTruth(ctx, cl, last, s.compacted, s.watchers[0])
	if err != nil {
		return append(findings, err.Error())
	}
	for _, w := range s.watchers {
		findings = append(findings, is.watched(w)...)
	}
	findings = append(findings, sameEverywhere(ctx, s, cl, end.Header.Revision)...)
	history := is.resolve(l.history)
	return slices.Concat(findings, is.prevs(), is.answered(l), inOrder(history), linearizable(t, history))
}

// linearizable finds out whether an order of the calls explains their answers.
func linearizable(t *testing.T, history []porcupine.Operation) []string {
	groups := make(map[group][]porcupine.Operation)
	for _, op := range history {
		g := op.Input.(call).group
		groups[g] = append(groups[g], op)
	}
	began := time.Now()
	for _, g := range slices.Sorted(maps.Keys(groups)) { // porcupine would hold all searches at once
		if findings := groupLinearizable(t, groups[g]); findings != nil {
			return findings
		}
	}
	t.Logf("%d groups were put in order in %v", len(groups), time.Since(began))
	return nil
}

func groupLinearizable(t *testing.T, history []porcupine.Operation) []string {
	switch porcupine.CheckOperationsTimeout(model, history, checkWithin) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return []string{fmt.Sprintf("no verdict on the history within %v", checkWithin)}
	}
	_, info := porcupine.CheckOperationsVerbose(model, history, checkWithin)
	path := filepath.Join(t.ArtifactDir(), "history.html")
	if err := porcupine.VisualizePath(model, info, path); err != nil {
		t.Log(err)
	}
	return []string{"the history is not linearizable: " + path + " (go test -artifacts keeps it)"}
}

// leasesEnd waits until no key has a lease.
func leasesEnd(ctx context.Context, cl *clientv3.Client) []string {
	ctx, cancel := context.WithTimeout(ctx, leasesWithin)
	defer cancel()
	for {
		resp, err := cl.Get(ctx, prefix+"leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && resp.Count == 0 {
			return nil
		}
		if pause(ctx) != nil {
			return []string{fmt.Sprintf("leases of %d s are there after %v: %v, %v", leasedTTL, leasesWithin, resp, err)}
		}
	}
}

// sameEverywhere waits until the stores behind all endpoints are at a revision, and
// compares them. Those must be the stores of all members.
func sameEverywhere(ctx context.Context, c *scene, cl *clientv3.Client, revision int64) []string {
	hashes, err := hashAll(ctx, c, cl, revision)
	for ; err != nil; hashes, err = hashAll(ctx, c, cl, revision) {
		if pause(ctx) != nil { // a store is on its way there, or a gateway to its member
			return []string{err.Error()}
		}
	}
	if len(hashes) != 1 {
		return []string{fmt.Sprintf("stores differ at revision %d: %v", revision, hashes)}
	}
	return nil
}

// hashAll returns the endpoints by their hashes.
func hashAll(ctx context.Context, c *scene, cl *clientv3.Client, revision int64) (map[uint32][]string, error) {
	hashes, asked := make(map[uint32][]string), make(map[uint64]bool)
	for _, ep := range c.Endpoints() {
		resp, err := cl.HashKV(ctx, ep, revision)
		if err != nil {
			return nil, fmt.Errorf("no hash of %s: %w", ep, err)
		}
		hashes[resp.Hash], asked[resp.Header.MemberId] = append(hashes[resp.Hash], ep), true
	}
	if len(asked) < members && c.Kind() != harness.Running {
		return nil, fmt.Errorf("the endpoints speak for %d of %d members", len(asked), members)
	}
	return hashes, nil
}
