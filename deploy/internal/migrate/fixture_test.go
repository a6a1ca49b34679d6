package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/datadir"
)

const testTimeout = 3 * time.Minute

var binaries *harness.Binaries

var sourceKinds = []harness.Kind{harness.Compact, harness.Etcd34, harness.Etcd35, harness.Etcd36, harness.Etcd37}

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "migrate-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binaries = harness.NewBinaries(dir)
	binaries.Fetch = true
	m.Run()
}

// fixture is a source cluster.
type fixture struct {
	*testing.T
	ctx     context.Context
	cluster *harness.Cluster
	config  clientv3.Config
	client  *clientv3.Client
}

// forEachSource runs a test on Quartet and, if etcdGroup is selected, on etcd 3.4 to 3.7.
func forEachSource(t *testing.T, etcdGroup tier.Group, members int, test func(*fixture)) {
	t.Parallel()
	for _, kind := range sourceKinds {
		t.Run(string(kind), func(t *testing.T) {
			if !kind.Quartet() {
				etcdGroup.Require(t)
			}
			test(startSource(t, harness.Options{Kind: kind, Members: members}))
		})
	}
}

// startSource makes the test parallel, and starts a cluster with short timeouts.
func startSource(t *testing.T, o harness.Options) *fixture {
	t.Parallel()
	o.Binaries, o.ElectionTimeout = binaries, 500*time.Millisecond
	o.Env = append(o.Env, "ETCD_BCRYPT_COST=4") // under the race detector, a login at the default cost takes seconds
	cluster, err := harness.Start(t.Context(), o)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	f := &fixture{T: t, ctx: ctx, cluster: cluster, config: clientv3.Config{TLS: o.TLS}}
	f.must(err)
	t.Cleanup(func() { cluster.Close() })
	f.login("", "")
	return f
}

func (f *fixture) freeze() (int64, error) {
	c := f.config
	c.DialOptions = nil // They intercept the calls of migrations.
	return Freeze(f.ctx, c, slog.New(slog.DiscardHandler))
}

// enableAuth adds the users root and app. Only root has a role.
func (f *fixture) enableAuth() {
	f.do(f.client.UserAdd(f.ctx, "root", "secret"))
	f.do(f.client.UserAdd(f.ctx, "app", "old"))
	f.do(f.client.UserGrantRole(f.ctx, "root", "root"))
	f.do(f.client.AuthEnable(f.ctx))
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// do takes the results of a call, and may run in any goroutine.
func (f *fixture) do(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Error(err)
	}
}

// login makes the fixture and later migrations use the given user.
func (f *fixture) login(user, password string) {
	f.Helper()
	f.config = clientv3.Config{Endpoints: f.cluster.Endpoints(), TLS: f.config.TLS, DialTimeout: testTimeout, Logger: zap.NewNop(), Username: user, Password: password}
	client, err := clientv3.New(f.config)
	f.must(err)
	f.Cleanup(func() { client.Close() })
	f.client = client
}

func (f *fixture) put(key string, opts ...clientv3.OpOption) int64 {
	f.Helper()
	resp, err := f.client.Put(f.ctx, key, "value of "+key, opts...)
	if f.do(resp, err); err != nil {
		return 0
	}
	return resp.Header.Revision
}

func (f *fixture) grant(ttl int64) clientv3.LeaseID {
	f.Helper()
	resp, err := f.client.Grant(f.ctx, ttl)
	f.must(err)
	return resp.ID
}

// compactPast compacts the revision after the current one away.
func (f *fixture) compactPast() {
	f.put("filler")
	f.put("filler")
	f.do(f.client.Compact(f.ctx, f.put("filler")))
}

// dump describes all keys and leases.
func (f *fixture) dump() string {
	f.Helper()
	resp, err := f.client.Get(f.ctx, noBound, clientv3.WithFromKey())
	f.must(err)
	text := fmt.Sprintln("revision", resp.Header.Revision, resp.Kvs)
	src, err := connect(f.ctx, f.config, slog.New(slog.DiscardHandler))
	f.must(err)
	defer src.close()
	state, err := src.state(f.ctx)
	f.must(err)
	ttls, err := src.grantedTTLs(f.ctx, state.leases)
	f.must(err)
	return text + fmt.Sprintln("compacted", state.compactRevision, "leases", state.leases, ttls)
}

// hooks is a log handler. It calls each function once, at the first message that starts with the function's key.
type hooks struct {
	slog.Handler
	mu sync.Mutex
	on map[string]func()
}

func (h *hooks) Enabled(context.Context, slog.Level) bool { return true }

func (h *hooks) Handle(_ context.Context, r slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for prefix, f := range h.on {
		if strings.HasPrefix(r.Message, prefix) {
			delete(h.on, prefix)
			f()
		}
	}
	return nil
}

// running is a call of Run.
type running struct {
	*fixture
	dir         string
	stop        context.CancelFunc
	ready, done chan struct{}
	result      Result
	err         error
}

func (f *fixture) dirOf(member int) string {
	return f.cluster.DataDir(f.cluster.Members()[member].Name) + ".new"
}

// start migrates a member to the same addresses. All hooks must have run when the migration ends.
func (f *fixture) start(member int, on map[string]func(), changes ...func(*Config)) *running {
	ctx, stop := context.WithCancel(f.ctx)
	r := &running{fixture: f, dir: f.dirOf(member), stop: stop, ready: make(chan struct{}, 10), done: make(chan struct{})}
	log := &hooks{Handler: slog.DiscardHandler, on: on}
	c := Config{
		Source: f.config, DataDir: r.dir, Engine: "badger", Log: slog.New(log), Ready: func(int64) { r.ready <- struct{}{} },
		Seed: consensusd.Seed{Cluster: 1, Member: uint64(member + 1), Epoch: 2},
	}
	for i, m := range f.cluster.Members() {
		c.Seed.Members = append(c.Seed.Members, consensusd.SeedMember{ID: uint64(i + 1), Name: m.Name, PeerURLs: []string{f.cluster.URL(m.Peer)}})
	}
	for _, change := range changes {
		change(&c)
	}
	go func() {
		defer close(r.done)
		r.result, r.err = Run(ctx, c)
		for prefix := range on {
			f.Errorf("the migration ended with %v and never logged %q", r.err, prefix)
		}
	}()
	f.Cleanup(func() { stop(); <-r.done })
	return r
}

func (r *running) waitReady() *running {
	r.Helper()
	select {
	case <-r.ready:
	case <-r.done:
		r.must(r.err)
	}
	return r
}

func (r *running) wait() Result {
	r.Helper()
	<-r.done
	r.must(r.err)
	return r.result
}

// waitFailure checks that the migration fails with want and publishes nothing.
func (r *running) waitFailure(want error) {
	r.Helper()
	<-r.done
	if !errors.Is(r.err, want) {
		r.Fatalf("got %v, want %v", r.err, want)
	}
	if entries, _ := filepath.Glob(r.dir + "/*"); len(entries) != 1 || filepath.Base(entries[0]) != datadir.UnfinishedMigration {
		r.Fatalf("the directory holds %v, want only %s", entries, datadir.UnfinishedMigration)
	}
}

// switchOver replaces the source by Quartet on the migrated directories.
func (f *fixture) switchOver() {
	f.Helper()
	program, err := binaries.Of(f.ctx, harness.Compact)
	f.must(err)
	if !f.cluster.Kind().Quartet() {
		link := filepath.Join(f.TempDir(), "etcd")
		f.must(os.Symlink(program, link))
		program = link
	}
	for _, m := range f.cluster.Members() {
		f.must(f.cluster.Kill(f.ctx, m.Name))
	}
	for i, m := range f.cluster.Members() {
		f.must(os.RemoveAll(f.cluster.DataDir(m.Name)))
		f.must(os.Rename(f.dirOf(i), f.cluster.DataDir(m.Name)))
		f.must(f.cluster.RestartAs(m.Name, program))
	}
	if err := f.cluster.WaitReady(f.ctx); err != nil {
		f.Fatalf("%v\n%s", err, f.cluster.LogTails(10))
	}
}
