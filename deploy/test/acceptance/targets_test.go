package acceptance

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

var targetsFlag = flag.String("targets", os.Getenv("ACCEPTANCE_TARGETS"),
	"comma-separated kinds of cluster to run on (up, compact, split, etcd37, etcd34); default: compact, and with -short also split")

var engineFlag = flag.String("engine", os.Getenv("ACCEPTANCE_ENGINE"),
	"comma-separated storage engines of Quartet's members; default: badger. It skips the tests that do not depend on the engine")

// firstEngine returns the engine of the first member.
func firstEngine() string { return harness.Options{Engine: *engineFlag}.EngineOf(0) }

var endpointsFlag = flag.String("endpoints", "",
	"comma-separated host:port of a running Quartet: only what harms no cluster runs, and on that one")

const (
	startWithin = 5 * time.Minute // includes building the program
	testWithin  = time.Minute     // one test on one target, unless it asks for more
)

// target is a running cluster with what most tests want beside it.
type target struct {
	*harness.Cluster
	client *clientv3.Client // all endpoints
	conn   *grpc.ClientConn // raw, to the first endpoint
	scenes atomic.Int64     // begun on it
}

// suite is the state of one run of the tests.
type suite struct {
	kinds []harness.Kind
	bins  *harness.Binaries
	// engineTests has the names of the tests that have called dependsOnEngine.
	engineTests sync.Map

	mu struct {
		sync.Mutex
		shared map[harness.Kind]*target
		// disagreed is set once the endpoints of a shared cluster have disagreed.
		disagreed bool
	}
}

var current suite

// parallelMin is the least default of -parallel. Most tests wait for elections or leases, so one test for each core
// would leave a small machine idle.
const parallelMin = 4

func TestMain(m *testing.M) {
	flag.Parse()
	parallelGiven := false
	flag.Visit(func(f *flag.Flag) { parallelGiven = parallelGiven || f.Name == "test.parallel" })
	if !parallelGiven && !harness.Instrumented {
		_ = flag.Set("test.parallel", fmt.Sprint(max(parallelMin, runtime.GOMAXPROCS(0)))) // the value is valid
	}
	os.Exit(current.run(m))
}

func (s *suite) run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "acceptance-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	s.kinds, err = harness.ParseKinds(*targetsFlag)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	if *endpointsFlag != "" {
		s.kinds = []harness.Kind{harness.Running}
	}
	if len(s.kinds) == 0 {
		s.kinds = []harness.Kind{harness.Compact}
		if testing.Short() {
			s.kinds = append(s.kinds, harness.Split)
		}
	}
	s.bins = harness.NewBinaries(dir)
	s.bins.Fetch = true
	s.mu.shared = map[harness.Kind]*target{}
	code := m.Run()
	s.stopShared()
	if s.mu.disagreed {
		return 1
	}
	return code
}

// endpointsAgree reports whether all endpoints have the same number of keys and the same revision, and prints a failure if not.
func endpointsAgree(tg *target) bool {
	ctx, cancel := context.WithTimeout(context.Background(), testWithin)
	defer cancel()
	answers := map[string][]string{}
	failed := false
	for _, ep := range tg.Endpoints() {
		answer, err := countAt(ctx, tg, ep)
		if err != nil {
			answer = err.Error()
			failed = true
		}
		answers[answer] = append(answers[answer], ep)
	}
	if len(answers) != 1 || failed {
		fmt.Printf("--- FAIL: endpoints of %s disagree after the tests: %v\n", tg.Kind(), answers)
		return false
	}
	return true
}

func countAt(ctx context.Context, tg *target, endpoint string) (string, error) {
	cl, err := tg.Client(endpoint)
	if err != nil {
		return "", err
	}
	defer cl.Close()
	resp, err := cl.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithCountOnly())
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%d keys at revision %d", resp.Count, resp.Header.Revision), nil
}

// stopShared checks and stops the shared clusters. A later test starts them again.
func (s *suite) stopShared() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for kind, tg := range s.mu.shared {
		delete(s.mu.shared, kind)
		if !endpointsAgree(tg) {
			s.mu.disagreed = true
		}
		tg.client.Close()
		tg.conn.Close()
		if err := tg.Close(); err != nil {
			fmt.Fprintf(os.Stderr, "close %s: %v\n", kind, err)
		}
	}
}

func inCI() bool { return os.Getenv("CI") == "true" }

// onEach runs a test on the shared clusters of all targets at the same time. The test itself must not be parallel.
func onEach(t *testing.T, test func(*testing.T, *target)) {
	t.Helper()
	for _, kind := range current.kinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, current.sharedTarget(t, kind))
		})
	}
}

// dependsOnEngine marks a test that starts its own servers, and that another storage engine could fail.
func dependsOnEngine(t *testing.T) { current.engineTests.Store(t.Name(), true) }

// shortWithOwnCluster names the tests that start a cluster of their own even with -short.
var shortWithOwnCluster = []string{"TestPermissionBypasses", "TestRestartWithAuthOn"}

// requireTargets returns the selected targets among kinds, and skips the test if there is none. Without kinds, it accepts
// every target that the suite can start. Every test that starts its own servers calls it. It also skips such a test under
// -short, except for shortWithOwnCluster, and under -engine, unless the test has called dependsOnEngine.
func requireTargets(t *testing.T, kinds ...harness.Kind) []harness.Kind {
	t.Helper()
	testcache.Disable() // Go has not recorded ACCEPTANCE_TARGETS, on which a skip depends
	if testing.Short() && !slices.Contains(shortWithOwnCluster, t.Name()) {
		t.Skip("starts its own servers")
	}
	top, _, _ := strings.Cut(t.Name(), "/")
	if _, depends := current.engineTests.Load(top); *engineFlag != "" && !depends {
		t.Skip("does not depend on the engine")
	}
	if len(kinds) == 0 {
		kinds = harness.Kinds()
	}
	selected := slices.DeleteFunc(slices.Clone(current.kinds), func(kind harness.Kind) bool { return !slices.Contains(kinds, kind) })
	if len(selected) == 0 {
		t.Skipf("set -targets to one of %v to run this test", kinds)
	}
	return selected
}

// onFresh runs a test on a new cluster of each target that requireTargets returns. The test may harm the cluster.
func onFresh(t *testing.T, opts harness.Options, test func(*testing.T, *target), kinds ...harness.Kind) {
	t.Helper()
	for _, kind := range requireTargets(t, kinds...) {
		t.Run(string(kind), func(t *testing.T) {
			opts := opts
			opts.Kind = kind
			test(t, startFresh(t, opts))
		})
	}
}

// startFresh starts a cluster that ends with the test. It stops the shared clusters, which would use CPU time while all
// parallel tests run. No test uses them meanwhile, because their tests are sequential.
func startFresh(t *testing.T, opts harness.Options) *target {
	t.Helper()
	current.stopShared()
	tg := current.start(t, opts)
	t.Cleanup(func() {
		tg.client.Close()
		tg.conn.Close()
		if err := tg.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	showLogsOnFailure(t, tg)
	return tg
}

func (s *suite) sharedTarget(t *testing.T, kind harness.Kind) *target {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	tg, ok := s.mu.shared[kind]
	if !ok {
		tg = s.start(t, harness.Options{Kind: kind})
		s.mu.shared[kind] = tg
	}
	showLogsOnFailure(t, tg)
	return tg
}

func showLogsOnFailure(t *testing.T, tg *target) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s: %d processes run; the end of their logs:\n%s", tg.Kind(), len(tg.Processes()), tg.LogTails(4))
		}
	})
}

func (s *suite) start(t *testing.T, opts harness.Options) *target {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startWithin)
	defer cancel()
	if opts.Binaries == nil {
		opts.Binaries = s.bins
	}
	opts.Engine = cmp.Or(opts.Engine, *engineFlag)
	opts.Endpoints = strings.Split(*endpointsFlag, ",")
	c, err := harness.Start(ctx, opts)
	if err != nil {
		t.Fatal(err)
	}
	tg := &target{Cluster: c}
	if tg.client, err = c.Client(); err != nil {
		t.Fatal(err)
	}
	if tg.conn, err = dial(c.Endpoints()[0]); err != nil {
		t.Fatal(err)
	}
	return tg
}

// dial returns a raw connection, which may receive messages of any size.
func dial(endpoint string) (*grpc.ClientConn, error) {
	return grpc.NewClient(endpoint,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20), grpc.MaxCallSendMsgSize(64<<20)))
}

// testContext ends with the test, or after testWithin.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testWithin)
	t.Cleanup(cancel)
	return ctx
}

// eventually polls until holds returns true. The pauses grow, because many conditions start a program or read all metrics.
func eventually(ctx context.Context, t *testing.T, what string, holds func() bool) {
	t.Helper()
	for pause := 10 * time.Millisecond; !holds(); pause = min(2*pause, 250*time.Millisecond) {
		if clock.Sleep(ctx, pause) != nil {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}
