package healing

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	waitTimeout    = 45 * time.Second // for any condition, on a busy machine
	attemptTimeout = 2 * time.Second  // for one attempt to observe a condition
	pollInterval   = 50 * time.Millisecond

	selfHeal = "--self-heal"
	force    = "--force-new-cluster"

	key      = "key"
	original = "original" // the value of key in a cluster that has just formed
)

var binaries *harness.Binaries

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "healing-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(dir)
	binaries = harness.NewBinaries(dir)
	m.Run()
}

// fixture holds the processes of one test. If the test fails, the fixture prints their logs.
type fixture struct {
	*harness.Cluster
	t *testing.T
}

func newFixture(t *testing.T, kind harness.Kind) *fixture {
	t.Parallel()
	open := harness.Empty
	if kind == harness.Split {
		open = harness.Start
	}
	c, err := open(context.Background(), harness.Options{Kind: kind, Binaries: binaries, SelfHeal: true}) // all tests share the build
	f := &fixture{c, t}
	f.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(c.LogTails(15))
		}
		f.must(c.Close())
	})
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// check observes a condition once, and returns an error unless the condition holds.
type check func(context.Context) error

func (c check) attempt() error {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	return c(ctx)
}

func expect(holds bool, format string, args ...any) error {
	if holds {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// eventually repeats a check until it passes. It ends the test early if an invariant has failed.
func (f *fixture) eventually(what string, c check) {
	f.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !f.t.Failed(); time.Sleep(pollInterval) {
		if err := c.attempt(); err == nil {
			return
		} else if time.Now().After(deadline) {
			f.t.Fatalf("waited %v for %s: %v", waitTimeout, what, err)
		}
	}
	f.t.FailNow()
}

// invariant repeats a check in the background until the test ends, and fails the test at the first error.
func (f *fixture) invariant(c check) {
	done := make(chan struct{})
	f.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for running := true; running; {
			running = clock.Sleep(f.t.Context(), pollInterval) == nil
			if err := c.attempt(); err != nil {
				f.t.Error(err)
				return
			}
		}
	}()
}

// member is a "quartet member" process, or a gateway of a split cluster.
type member struct {
	*fixture
	name, endpoint, peer, dir string
	list                      string // the value of --initial-cluster
	client                    *clientv3.Client
	logStart                  int // the size of the log before the latest start
}

func (f *fixture) connect(name, endpoint string) *member {
	// gRPC's default backoff waits a second or more after a refused connection.
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval},
		MinConnectTimeout: attemptTimeout,
	})
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{reconnect}})
	f.must(err)
	f.t.Cleanup(func() { client.Close() })
	return &member{fixture: f, name: name, endpoint: endpoint, client: client}
}

// plan returns a fixture and n members that list each other. It starts no process.
func plan(t *testing.T, n int) (*fixture, []*member) {
	f := newFixture(t, harness.Compact)
	var all []*member
	for i := range n {
		port, err := ports.Free(2)
		f.must(err)
		m := f.connect(fmt.Sprint("m", i+1), ports.Loopback(port))
		m.peer, m.dir = f.URL(ports.Loopback(port+1)), filepath.Join(f.Dir(), m.name)
		all = append(all, m)
	}
	listEachOther(all...)
	return f, all
}

func listEachOther(members ...*member) {
	var entries []string
	for _, m := range members {
		entries = append(entries, m.name+"="+m.peer)
	}
	for _, m := range members {
		m.list = strings.Join(entries, ",")
	}
}

// form starts members, and waits until all of them vote and serve the original value.
func (f *fixture) form(members []*member, flags ...string) {
	f.t.Helper()
	startAll(members, flags...)
	members[0].put(key, original)
	f.awaitHealthy(members, original)
}

// awaitHealthy waits until the members are the cluster's voters and serve the value. Each member must then read its own put.
func (f *fixture) awaitHealthy(members []*member, value string) {
	f.t.Helper()
	for _, m := range members {
		m.awaitValue(value)
		m.await("the voters", func(ctx context.Context) error {
			voters, listed, err := m.voters(ctx)
			return errors.Join(err, expect(len(voters) == len(members) && listed == len(members), "%d members, voters %v", listed, voters))
		})
		written := rand.Text()
		m.put("probe", written)
		m.await("a read of the member's own put", m.reads("probe", written))
	}
}

func startAll(members []*member, flags ...string) {
	for _, m := range members {
		m.start(flags...)
	}
}

// each calls a method on every member.
func each(members []*member, method func(*member)) {
	for _, m := range members {
		method(m)
	}
}

// start starts the member and does not wait for it. The flags apply to this start only.
func (m *member) start(flags ...string) {
	m.logStart = len(m.Log(m.name))
	m.must(m.Add(m.name, append([]string{"member", "--name", m.name, "--data-dir", m.dir, "--initial-cluster", m.list,
		"--listen-client-urls", m.URL(m.endpoint), "--advertise-client-urls", m.URL(m.endpoint),
		"--listen-peer-urls", m.peer, "--initial-advertise-peer-urls", m.peer}, flags...)...))
}

func (m *member) stop()   { m.must(m.Terminate(m.t.Context(), m.name)) }
func (m *member) kill()   { m.must(m.Kill(m.t.Context(), m.name)) }
func (m *member) pause()  { m.must(m.Pause(m.name)) }
func (m *member) resume() { m.must(m.Resume(m.name)) }

// wipe kills the member and removes its directory.
func (m *member) wipe() {
	m.kill()
	m.must(os.RemoveAll(m.dir))
}

// loseDir takes the directory away from a running member.
func (m *member) loseDir() { m.must(os.Rename(m.dir, m.dir+".lost")) }

// log returns the member's output since its latest start.
func (m *member) log() string { return m.Log(m.name)[m.logStart:] }

// await is eventually for a member that must keep running.
func (m *member) await(what string, c check) {
	m.t.Helper()
	m.eventually(what+" at "+m.name, func(ctx context.Context) error {
		if status, exited := m.Exited(m.name); exited {
			m.t.Fatalf("waiting for %s: %s exited with status %d", what, m.name, status)
		}
		return c(ctx)
	})
}

func (m *member) awaitLog(pattern string) {
	m.t.Helper()
	re := regexp.MustCompile(pattern)
	m.await("the log line "+pattern, func(context.Context) error { return expect(re.MatchString(m.log()), "no line matches") })
}

func (m *member) awaitStatus(pattern string) {
	m.t.Helper()
	re := regexp.MustCompile(pattern)
	m.await("the status "+pattern, func(context.Context) error {
		out, err := m.Quartet(m.t.Context(), "status", "--endpoints", m.endpoint)
		out = strings.ReplaceAll(out, "\n  ", " ") // the status wraps long lines
		return expect(re.MatchString(fmt.Sprint(out, err)), "the output is %q, with the error %v", out, err)
	})
}

func (m *member) awaitExit() (status int) {
	m.t.Helper()
	m.eventually("the exit of "+m.name, func(context.Context) error {
		var exited bool
		status, exited = m.Exited(m.name)
		return expect(exited, "the process is still running")
	})
	return status
}

// awaitFailure waits until the member exits with status 1. The end of its log must contain all the words.
func (m *member) awaitFailure(words ...string) {
	m.t.Helper()
	status, lines := m.awaitExit(), strings.Split(m.log(), "\n")
	end := strings.Join(lines[max(0, len(lines)-5):], "\n")
	if status != 1 || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(end, w) }) {
		m.t.Fatalf("%s exited with status %d, want status 1 and an error that contains %q:\n%s", m.name, status, words, end)
	}
}

// get returns the value of a key, which is empty if the key does not exist.
func (m *member) get(ctx context.Context, key string, opts ...clientv3.OpOption) (string, error) {
	resp, err := m.client.Get(ctx, key, opts...)
	if err != nil || len(resp.Kvs) == 0 {
		return "", err
	}
	return string(resp.Kvs[0].Value), nil
}

func (m *member) reads(key, want string) check {
	return func(ctx context.Context) error {
		got, err := m.get(ctx, key)
		return errors.Join(err, expect(got == want, "read %q, want %q", got, want))
	}
}

func (m *member) awaitValue(want string) {
	m.t.Helper()
	m.await("a linearizable read", m.reads(key, want))
}

// refusesReads is a check that fails if the member serves even a serializable read.
func (m *member) refusesReads(ctx context.Context) error {
	value, err := m.get(ctx, key, clientv3.WithSerializable())
	return expect(err != nil, "%s serves a read, with the value %q", m.name, value)
}

func (m *member) put(key, value string) {
	m.t.Helper()
	m.await("a put", func(ctx context.Context) error {
		_, err := m.client.Put(ctx, key, value)
		return err
	})
}

// preload writes 10 MiB that do not compress, so that --export-bytes-per-second sets the duration of a state transfer.
func (m *member) preload() {
	value := make([]byte, 512<<10)
	for i := range 20 {
		rand.Read(value)
		m.put(fmt.Sprint("bulk/", i), string(value))
	}
}

// voters returns the IDs of the voters by name, and the number of all members.
func (m *member) voters(ctx context.Context) (ids map[string]uint64, listed int, err error) {
	list, err := m.client.MemberList(ctx)
	if err != nil {
		return nil, 0, err
	}
	ids = map[string]uint64{}
	for _, row := range list.Members {
		if row.Name != "" && !row.IsLearner {
			ids[row.Name] = row.ID
		}
	}
	return ids, len(list.Members), nil
}

func (m *member) currentVoters() (ids map[string]uint64) {
	m.t.Helper()
	m.await("the member list", func(ctx context.Context) (err error) {
		ids, _, err = m.voters(ctx)
		return err
	})
	return ids
}

// votesAgain is a check that the member's cluster has a voter with the name, and with an ID other than old.
func (m *member) votesAgain(name string, old uint64) check {
	return func(ctx context.Context) error {
		ids, _, err := m.voters(ctx)
		return errors.Join(err, expect(ids[name] != 0 && ids[name] != old, "%s does not vote under a new ID", name))
	}
}

// forbidMembershipChanges fails the test if the member's cluster ever has other members than its present voters.
func (m *member) forbidMembershipChanges() {
	want := m.currentVoters()
	m.invariant(func(ctx context.Context) error {
		got, listed, err := m.voters(ctx)
		return expect(err != nil || listed == len(want) && maps.Equal(got, want),
			"the membership changed from the voters %v to %d members with the voters %v", want, listed, got)
	})
}

// snapshot copies a directory, and returns a function that rolls the directory back to the copy.
func (f *fixture) snapshot(dir string) (rollBack func()) {
	f.must(exec.Command("cp", "-a", dir, dir+".snapshot").Run()) // cp keeps sparse files sparse
	return func() {
		f.must(os.RemoveAll(dir))
		f.must(os.Rename(dir+".snapshot", dir))
	}
}

func (f *fixture) glob(dir, pattern string) []string {
	f.t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	f.must(errors.Join(err, expect(len(paths) > 0, "%s has no %s", dir, pattern)))
	return paths
}

// recordFiles returns a function that fails the test if the files below dir have changed since this call.
func (f *fixture) recordFiles(dir string) (requireUnchanged func()) {
	checksums := func() map[string]uint32 {
		sums, files := map[string]uint32{}, os.DirFS(dir)
		f.must(fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() || entry.Name() == "LOCK" {
				return err
			}
			file, err := files.Open(path)
			if err != nil {
				return err
			}
			defer file.Close()
			sum := crc32.NewIEEE()
			_, err = io.Copy(sum, file)
			sums[path] = sum.Sum32()
			return err
		}))
		return sums
	}
	before := checksums()
	return func() {
		f.t.Helper()
		after := checksums()
		f.must(expect(maps.Equal(before, after), "the files in %s changed:\nbefore: %v\nafter:  %v", dir, before, after))
	}
}
