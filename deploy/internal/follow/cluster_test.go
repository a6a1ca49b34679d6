package follow

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var binaries *harness.Binaries

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "follow")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binaries = harness.NewBinaries(dir)
	binaries.Fetch = true
	m.Run()
}

// cluster is a real source.
type cluster struct {
	*harness.Cluster
	t      *testing.T
	source *Source
	client *clientv3.Client
}

// onEachKind runs a test in parallel on Quartet and, if etcdGroup is selected, on etcd 3.4 to 3.7.
func onEachKind(t *testing.T, etcdGroup tier.Group, members int, test func(*testing.T, *cluster)) {
	t.Parallel()
	for _, kind := range []harness.Kind{harness.Compact, harness.Etcd34, harness.Etcd35, harness.Etcd36, harness.Etcd37} {
		t.Run(string(kind), func(t *testing.T) {
			if !kind.Quartet() {
				etcdGroup.Require(t)
			}
			t.Parallel()
			options := harness.Options{
				Kind: kind, Binaries: binaries, Members: members, ElectionTimeout: 300 * time.Millisecond,
				Env: []string{"ETCD_BCRYPT_COST=4"}, // under the race detector, a login at the default cost takes seconds
			}
			started, err := harness.Start(t.Context(), options)
			must(t, err)
			t.Cleanup(func() { must(t, started.Close()) })
			c := &cluster{Cluster: started, t: t}
			c.connect("", "")
			test(t, c)
		})
	}
}

func (c *cluster) connect(user, password string) {
	c.source = open(c.t, clientv3.Config{Endpoints: c.Endpoints(), Username: user, Password: password})
	c.client = c.source.Client()
}

// ok fails the test if a call has failed.
func (c *cluster) ok(_ any, err error) {
	c.t.Helper()
	must(c.t, err)
}

func (c *cluster) commit(ops ...clientv3.Op) int64 {
	c.t.Helper()
	response, err := c.client.Txn(c.t.Context()).Then(ops...).Commit()
	must(c.t, err)
	return response.Header.Revision
}

func (c *cluster) put(key, value string, options ...clientv3.OpOption) int64 {
	c.t.Helper()
	return c.commit(clientv3.OpPut(key, value, options...))
}

func (c *cluster) grant(ttl int64) clientv3.LeaseID {
	c.t.Helper()
	response, err := c.client.Grant(c.t.Context(), ttl)
	must(c.t, err)
	return response.ID
}

func (c *cluster) compact(revision int64) {
	c.t.Helper()
	c.ok(c.client.Compact(c.t.Context(), revision, clientv3.WithCompactPhysical()))
}

func (c *cluster) snapshot() (Position, string) {
	c.t.Helper()
	path := filepath.Join(c.t.TempDir(), "snapshot")
	position, err := c.source.Snapshot(c.t.Context(), "", path, nil)
	must(c.t, err)
	return position, path
}

func (c *cluster) follow(from Position, known ...int64) *follower {
	return startFollower(c.t, c.source, from, known...)
}

// whileStopped runs f with the data directory of the only member.
func (c *cluster) whileStopped(f func(dir string)) {
	c.t.Helper()
	must(c.t, c.Halt(c.t.Context()))
	f(c.DataDir("m1"))
	must(c.t, c.Launch(c.t.Context()))
	c.connect("", "")
}
