package backup

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	testTimeout     = 5 * time.Minute
	waitTimeout     = time.Minute
	pollPauseMin    = 10 * time.Millisecond
	pollPauseMax    = 500 * time.Millisecond
	electionTimeout = 200 * time.Millisecond
	backupProcess   = "backup"
)

var (
	seedFlag = flag.Uint64("seed", 0, "seed of the random histories; 0 picks one")
	binaries *harness.Binaries
)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "backup-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(dir)
	binaries = harness.NewBinaries(dir)
	binaries.Fetch = true
	m.Run()
}

// fixture is a source of one member, its history, and its backup.
type fixture struct {
	t       *testing.T
	ctx     context.Context
	program string // quartet
	source  *harness.Cluster
	client  *clientv3.Client
	random  *rand.Rand
	model   *model
	target  string // the backup's URL
	metrics string // the address of the backup's metrics
	stored  int64  // a revision that the target is known to hold
}

// onEachSource runs a test in parallel with Quartet, etcd 3.4 and etcd 3.7 as the source.
func onEachSource(t *testing.T, test func(*fixture)) {
	t.Parallel()
	for _, kind := range []harness.Kind{harness.Compact, harness.Etcd34, harness.Etcd37} {
		t.Run(string(kind), func(t *testing.T) {
			if !kind.Quartet() {
				tier.Etcd.Require(t)
			}
			t.Parallel()
			test(newFixture(t, kind))
		})
	}
}

func newFixture(t *testing.T, kind harness.Kind) *fixture {
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Logf("-seed=%d", seed)
	f := &fixture{t: t, random: rand.New(rand.NewPCG(seed, 0)), model: newModel(), target: filepath.Join(t.TempDir(), "backups")}
	var err error
	f.program, err = binaries.Of(context.Background(), harness.Compact) // all tests share the builds
	f.must(err)
	_, err = binaries.Of(context.Background(), kind)
	f.must(err)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	f.ctx = ctx
	f.source = f.startMember(kind, t.TempDir())
	f.client = f.connect(f.source, "", "")
	f.metrics = f.freeAddress()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.source.LogTails(30))
		}
	})
	f.record()
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// ok is must for a call whose response does not matter.
func (f *fixture) ok(_ any, err error) {
	f.t.Helper()
	f.must(err)
}

func (f *fixture) freeAddress() string {
	port, err := ports.Free(1)
	f.must(err)
	return ports.Loopback(port)
}

// memberDir returns the data directory of the member that startMember starts in dir.
func memberDir(dir string) string { return filepath.Join(dir, "data", "m1") }

func (f *fixture) startMember(kind harness.Kind, dir string) *harness.Cluster {
	f.t.Helper()
	c, err := harness.Start(f.ctx, harness.Options{
		Kind: kind, Members: 1, Binaries: binaries, Dir: dir, ElectionTimeout: electionTimeout,
		Env: []string{"ETCD_BCRYPT_COST=4"}, // under the race detector, a login at the default cost takes seconds
	})
	f.must(err)
	f.t.Cleanup(func() { f.must(c.Close()) })
	return c
}

func (f *fixture) connect(c *harness.Cluster, user, password string) *clientv3.Client {
	f.t.Helper()
	client, err := c.Client()
	f.must(err)
	if user != "" {
		f.must(client.Close())
		client, err = clientv3.New(clientConfig(c, user, password))
		f.must(err)
	}
	f.t.Cleanup(func() { client.Close() })
	return client
}

// try runs a program to its end, and returns its output.
func (f *fixture) try(program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(f.ctx, waitTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if ctx.Err() != nil {
		f.t.Fatalf("%s %v did not exit:\n%s", program, args, out)
	}
	return string(out), err
}

func (f *fixture) run(program string, args ...string) string {
	f.t.Helper()
	out, err := f.try(program, args...)
	if err != nil {
		f.t.Fatalf("%s %v: %v\n%s", program, args, err, out)
	}
	return out
}

// waitFor polls a condition less and less often, because many conditions start a program or scrape all metrics.
func (f *fixture) waitFor(what string, done func() bool) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.ctx, waitTimeout)
	defer cancel()
	for pause := pollPauseMin; !done(); pause = min(2*pause, pollPauseMax) {
		if clock.Sleep(ctx, pause) != nil {
			f.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// startBackup starts "backup run" and waits until the target holds the source's revision.
func (f *fixture) startBackup(flags ...string) {
	f.t.Helper()
	args := []string{"backup", "run", "--to", f.target, "--metrics-listen", f.metrics, "--flush-interval=50ms", "--temp-dir", f.t.TempDir()}
	if !slices.Contains(flags, "--endpoints") {
		args = append(args, "--endpoints", f.source.Endpoints()[0])
	}
	f.must(f.source.AddProgram(backupProcess, f.program, append(args, flags...)...))
	f.catchUp()
}

func (f *fixture) backupRuns() bool {
	return slices.ContainsFunc(f.source.Processes(), func(p harness.Process) bool { return p.Name == backupProcess })
}

func (f *fixture) killBackup()    { f.must(f.source.Kill(f.ctx, backupProcess)) }
func (f *fixture) stopBackup()    { f.must(f.source.Terminate(f.ctx, backupProcess)) }
func (f *fixture) restartBackup() { f.must(f.source.Restart(backupProcess)) }

// metric returns a metric of the backup, or -1 if the backup does not serve it yet.
func (f *fixture) metric(name string) float64 {
	f.t.Helper()
	if !f.backupRuns() {
		f.t.Fatal("the backup has exited")
	}
	client := http.Client{Timeout: waitTimeout}
	resp, err := client.Get("http://" + f.metrics + "/metrics")
	if err != nil {
		return -1
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	f.must(err)
	m := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindSubmatch(text)
	if m == nil {
		return -1
	}
	value, err := strconv.ParseFloat(string(m[1]), 64)
	f.must(err)
	return value
}

// catchUp waits until the target holds the source's revision, and returns that revision.
func (f *fixture) catchUp() int64 {
	f.t.Helper()
	revision := f.record()
	f.waitFor(fmt.Sprint("the backup of revision ", revision), func() bool { return f.metric("quartet_backup_revision") >= float64(revision) })
	f.stored = revision
	f.model.noteStored(revision)
	return revision
}
