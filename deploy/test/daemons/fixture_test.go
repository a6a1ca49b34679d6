package daemons

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/stored"
)

// waitMax limits every wait. Only a failing test reaches it.
const waitMax = 2 * time.Minute

// TestMain sets gRPC's logger before any test uses gRPC. A daemon's command would otherwise set it while a client dials.
func TestMain(m *testing.M) {
	daemon.SetDefaultLog(slog.New(slog.NewTextHandler(os.Stderr, nil)))
	m.Run()
}

// skipIfShort keeps a test that takes much CPU time out of "make test".
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes much CPU time")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// errorOf drops the response of a call.
func errorOf[T any](_ T, err error) error { return err }

// within returns a context with a timeout, or without a deadline if the timeout is 0.
func within(t *testing.T, timeout time.Duration) context.Context {
	if timeout == 0 {
		return t.Context()
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

func testContext(t *testing.T) context.Context { return within(t, waitMax) }

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitMax); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// run runs a daemon until stop is called or the test ends.
func run(t *testing.T, f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := f(ctx); err != nil {
			t.Errorf("a daemon failed: %v", err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// testCluster has the members m0, m1 and so on. Each test starts the gateways that it needs.
type testCluster struct {
	bubble bool
	// compact lists one address for the consensusd and the store of each member.
	compact bool
	// published has the settings of each member's own gateway. If it is nil, the members publish as in the split mode.
	published []map[string]string
	// selfHeal lets a member without a log replace itself.
	selfHeal bool
	// quota is the space quota of each store, in bytes.
	quota int64
	// leaseClock replaces the lessors' clock if it is set.
	leaseClock clock.Clock
	// linkDelay is the round-trip time to the members for the gateways that start next. It applies to the
	// streams whose name contains delayed.
	linkDelay time.Duration
	delayed   string
	// bus carries the change feed, unless it is nil.
	bus *lossyBus
	// calls carries the calls of all members and gateways.
	calls interceptor

	fabric    *inproc.Fabric
	members   []*member
	directory *cluster.Directory
}

type member struct {
	// lessorCalls carries the calls that the lessor makes.
	lessorCalls interceptor

	id               uint64
	metrics          *prometheus.Registry
	conn             grpc.ClientConnInterface
	consensus        *consensusd.Consensusd
	lessor           *leased.Leased
	stop, stopLessor func()
	closeStorePort   func()
}

// address returns a member's address in the fabric. No socket listens there.
func address(i int) string { return fmt.Sprint("127.0.0.1:", i+1) }

// storeAddress differs from address, so that gateways see the members of a split cluster.
func storeAddress(i int) string { return fmt.Sprint("127.0.0.2:", i+1) }

func peerURLs(i int) []string { return []string{"http://" + address(i)} }

// startCluster starts a cluster in real time. Its gateways listen on sockets.
func startCluster(t *testing.T, size int) *testCluster { return new(testCluster).start(t, size) }

// inBubble runs a test in simulated time. Its gateways listen in memory.
func inBubble(t *testing.T, size int, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, (&testCluster{bubble: true}).start(t, size)) })
}

// start starts the members, and makes m0 the leader. With -short, it skips a test that needs more than two members.
func (c *testCluster) start(t *testing.T, size int) *testCluster {
	if size > 2 {
		skipIfShort(t)
	}
	c.fabric, c.members = inproc.NewFabric(), make([]*member, size)
	c.calls.next = c.fabric
	var starts []func()
	for i := range size {
		starts = append(starts, c.openMember(t, i, false))
	}
	for _, start := range starts {
		start()
	}
	for _, m := range c.members {
		t.Cleanup(m.stopLessor) // the lessors stop first, because closing a session needs a quorum
		// With selfHeal, a member asks its peers before it takes an ID.
		eventually(t, "the member has an ID", func() bool {
			m.id, _ = m.consensus.Membership()
			return m.id != 0
		})
	}
	c.directory = cluster.New(cluster.Config{Seeds: []string{address(0)}, Dialer: c.fabric, Log: slog.New(slog.DiscardHandler)})
	run(t, func(ctx context.Context) error { return daemon.RunStages(ctx, daemon.Stage{c.directory.Run}) })
	c.moveLeader(t, 0)
	return c
}

// openMember opens a member with empty data, and returns the function that starts it.
func (c *testCluster) openMember(t *testing.T, i int, join bool) (start func()) {
	config, m := assembly.DefaultConfig(t.TempDir()), &member{}
	config.WithoutGateway = true
	config.Store.Engine = stored.EngineMemory
	config.Store.QuotaBytes = c.quota
	cc := &config.Consensus
	cc.Name, cc.Join, cc.SegmentBytes, cc.StrictReconfig = fmt.Sprint("m", i), join, 1<<20, false
	cc.SelfHeal = c.selfHeal
	for peer := range c.members {
		addr, store := address(peer), storeAddress(peer)
		if c.compact {
			store = addr
		}
		cc.Members = append(cc.Members, consensusd.Member{
			Name: fmt.Sprint("m", peer), PeerURLs: peerURLs(peer), Consensus: addr, Store: store, Lease: addr,
		})
	}
	if !c.bubble { // The first election is quick, and a busy machine causes no failover.
		cc.HeartbeatInterval, cc.ElectionTimeout, cc.DiskStallMax, config.Lease.SilenceMax = 10*time.Millisecond, 10*time.Second, time.Hour, time.Hour
	}
	config.Locate(assembly.Location{Name: cc.Name, Consensus: address(i), Store: storeAddress(i)})
	m.metrics = prometheus.NewRegistry()
	deps := assembly.Deps{Log: slog.New(slog.DiscardHandler), Metrics: m.metrics, Dialer: &c.calls, FS: unsyncedFS{filesys.OS()}}
	if c.bus != nil {
		deps.Bus = c.bus
	}
	daemons, err := assembly.Open(config, deps)
	check(t, err)
	m.consensus = daemons.Consensus
	m.id, _ = m.consensus.Membership()
	if c.published != nil {
		m.consensus.PublishSettings(c.published[i])
	}
	// The lessor runs separately, so that a test can set its clock or stop it.
	daemons.Services = daemons.Services[:2]
	m.lessorCalls.next = &c.calls
	m.lessor, err = leased.New(config.Lease, leased.Deps{Dialer: &m.lessorCalls, Clock: c.leaseClock})
	check(t, err)
	server, storeServer := c.fabric.Server(address(i)), c.fabric.Server(storeAddress(i))
	daemons.Services[0].Register(server)
	daemons.Services[1].Register(storeServer)
	daemons.Services[1].Register(server)
	m.lessor.Register(server)
	m.closeStorePort = storeServer.Stop
	m.conn, c.members[i] = server.Conn(), m
	return func() {
		stopOthers := run(t, daemons.Run)
		m.stopLessor = run(t, m.lessor.Run)
		m.stop = func() { m.stopLessor(); stopOthers(); server.Stop(); storeServer.Stop() }
		t.Cleanup(m.stop)
	}
}

func (c *testCluster) moveLeader(t *testing.T, to int) {
	ctx, id := testContext(t), c.members[to].id
	eventually(t, "the leadership has moved", func() bool {
		view, err := c.directory.WaitLeader(ctx)
		check(t, err)
		if leader, err := c.directory.Members(view.Leader); err == nil && view.Leader != id {
			_, _ = leader.MoveLeader(ctx, &consensuspb.MoveLeaderRequest{Target: id}) // the next round retries
		}
		return view.Leader == id
	})
}

// remove stops a follower and removes it from the cluster.
func (c *testCluster) remove(t *testing.T, i int) {
	c.members[i].stop()
	_, err := consensuspb.NewMembersClient(c.members[0].conn).RemoveMember(testContext(t), &consensuspb.RemoveMemberRequest{Id: c.members[i].id})
	check(t, err)
}

// rejoin adds a removed member again, with its old name and a new ID.
func (c *testCluster) rejoin(t *testing.T, i int) {
	_, err := consensuspb.NewMembersClient(c.members[0].conn).AddMember(testContext(t), &consensuspb.AddMemberRequest{PeerUrls: peerURLs(i), Time: 1})
	check(t, err)
	c.openMember(t, i, true)()
}

// unsyncedFS skips the syncs of the Raft log, so that the tests do not wait for the disk.
type unsyncedFS struct{ filesys.FS }

func (fs unsyncedFS) OpenFile(name string, flag int) (filesys.File, error) {
	f, err := fs.FS.OpenFile(name, flag)
	return unsyncedFile{f}, err
}

type unsyncedFile struct{ filesys.File }

func (unsyncedFile) Sync() error     { return nil }
func (unsyncedFile) SyncData() error { return nil }

type gateway struct {
	*gatewayd.Gatewayd
	// calls carries the gateway's calls to the members.
	calls   interceptor
	memory  *bufconn.Listener // nil outside a bubble
	metrics *prometheus.Registry
	stop    func()
}

// gateway starts a gateway and waits until it is ready.
func (c *testCluster) gateway(t *testing.T, change func(*gatewayd.Config)) *gateway {
	g := c.startGateway(t, change)
	check(t, g.Ready(testContext(t)))
	return g
}

func (c *testCluster) startGateway(t *testing.T, change func(*gatewayd.Config)) *gateway {
	g, config := &gateway{calls: interceptor{next: &c.calls, delay: c.linkDelay, delayed: c.delayed}}, gatewayd.DefaultConfig()
	config.Name, config.ClientListen, config.Consensus = "gateway-1", []string{"127.0.0.1:0"}, []string{address(0)}
	config.BcryptCost = 4 // the lowest
	g.metrics = prometheus.NewRegistry()
	deps := gatewayd.Deps{Dialer: &g.calls, Metrics: g.metrics}
	if c.bus != nil {
		deps.Bus = c.bus
	}
	if c.bubble {
		g.memory, deps.Network = bufconn.Listen(1<<16), g
	} else {
		config.ElectionTimeout, config.RequestTimeout = 10*time.Second, waitMax
	}
	if change != nil {
		change(&config)
	}
	var err error
	g.Gatewayd, err = gatewayd.New(config, deps)
	check(t, err)
	g.stop = run(t, g.Run)
	return g
}

// Listen implements gatewayd.Network.
func (g *gateway) Listen(string) (net.Listener, error) { return memoryListener{g.memory}, nil }

// memoryListener reports its end with net.ErrClosed, because a gateway retries after any other error.
type memoryListener struct{ net.Listener }

func (l memoryListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, net.ErrClosed
	}
	return conn, nil
}

type dialFunc = func(ctx context.Context, addr string) (net.Conn, error)

func (g *gateway) dial(ctx context.Context, _ string) (net.Conn, error) {
	if g.memory != nil {
		return g.memory.DialContext(ctx)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", g.Addrs()[0])
}

func (g *gateway) rawConn(t *testing.T) net.Conn {
	c, err := g.dial(t.Context(), "")
	check(t, err)
	t.Cleanup(func() { c.Close() })
	check(t, c.SetDeadline(time.Now().Add(waitMax)))
	return c
}

func (g *gateway) conn(t *testing.T) *grpc.ClientConn   { return newConn(t, g.dial) }
func (g *gateway) client(t *testing.T) *clientv3.Client { return newClient(t, g.dial, "gateway") }

// newConn returns a connection without the retries of clientv3.
func newConn(t *testing.T, dial dialFunc) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///gateway", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func newClient(t *testing.T, dial dialFunc, endpoints ...string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)}})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// openWatch watches the key "k". In a bubble, a watch of clientv3 needs inFleet.
func openWatch(t *testing.T, ctx context.Context, conn *grpc.ClientConn, from int64) etcdserverpb.Watch_WatchClient {
	t.Helper()
	watch, err := etcdserverpb.NewWatchClient(conn).Watch(ctx)
	check(t, err)
	create := &etcdserverpb.WatchCreateRequest{Key: []byte("k"), StartRevision: from}
	check(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}}))
	if resp, err := watch.Recv(); !resp.GetCreated() {
		t.Fatalf("creating a watch returned %v, %v", resp, err)
	}
	return watch
}
