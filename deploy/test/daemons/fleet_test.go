package daemons

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// neverDone is a channel on which every watch stream of clientv3 waits. The clock of a bubble stands still while a
// goroutine waits on a channel from outside, and clientv3 has no option for this one.
//
//go:linkname neverDone go.etcd.io/etcd/client/v3.valCtxCh
var neverDone chan struct{}

// fleet has gateways behind a round-robin balancer, and clients that report whatever they would not see on etcd.
type fleet struct {
	*testCluster
	t *testing.T
	// configure changes the gateways that start next, unless it is nil.
	configure func(*gatewayd.Config)
	// user is the name and the password of the clients that start next.
	user string
	// admin uses a gateway that is not behind the balancer.
	admin *clientv3.Client
	// reopening is the time that a client takes to open a stream after its first.
	reopening time.Duration
	// streams counts the streams that the clients have opened.
	streams atomic.Int64

	ctx     context.Context // ends before the daemons stop
	running sync.WaitGroup
	named   int
	follows []*follow

	mu       sync.Mutex
	balanced []*gateway
	turn     int
}

// inFleet runs a test in simulated time, with real clientv3 clients.
func inFleet(t *testing.T, members int, test func(*testing.T, *fleet)) {
	skipIfShort(t)
	outside := neverDone
	defer func() { neverDone = outside }()
	inBubble(t, members, func(t *testing.T, c *testCluster) {
		neverDone = make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		f := &fleet{testCluster: c, t: t, ctx: ctx}
		defer f.running.Wait()
		defer cancel()
		f.admin = f.connect(c.gateway(t, nil).dial, "root")
		test(t, f)
	})
}

// add starts a gateway behind the balancer.
func (f *fleet) add() *gateway {
	g := f.addUnbalanced()
	f.balance(append(f.behind(), g)...)
	return g
}

func (f *fleet) addUnbalanced() *gateway {
	f.named++
	return f.gateway(f.t, func(c *gatewayd.Config) {
		c.Name, c.ConnectionAgeMax = fmt.Sprint("fleet-", f.named), connectionAge
		if f.configure != nil {
			f.configure(c)
		}
	})
}

func (f *fleet) behind() []*gateway {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.balanced)
}

func (f *fleet) balance(gateways ...*gateway) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.balanced = gateways
}

func (f *fleet) dial(ctx context.Context, addr string) (net.Conn, error) {
	f.mu.Lock()
	f.turn++
	g := f.balanced[f.turn%len(f.balanced)]
	f.mu.Unlock()
	return g.dial(ctx, addr)
}

func (f *fleet) connect(dial dialFunc, user string, endpoints ...string) *clientv3.Client {
	if len(endpoints) == 0 {
		endpoints = []string{"balancer"}
	}
	var opened atomic.Bool
	count := func(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		f.streams.Add(1)
		again := opened.Swap(true)
		if again {
			time.Sleep(f.reopening)
		}
		return open(ctx, d, c, method, o...)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, Username: user, Password: user, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithChainStreamInterceptor(count)},
	})
	check(f.t, err)
	f.t.Cleanup(func() { client.Close() })
	return client
}

func (f *fleet) client() *clientv3.Client { return f.connect(f.dial, f.user) }

// must fails the test if a call has failed.
func must[T any](_ T, err error) {
	if err != nil {
		panic(err)
	}
}

// enableAuth lets the clients that start next log in as a user who may use the keys from "a" to "z".
func (f *fleet) enableAuth() {
	f.user = "app"
	for _, name := range []string{"root", f.user} {
		must(f.admin.UserAdd(f.ctx, name, name))
		must(f.admin.RoleAdd(f.ctx, name))
		must(f.admin.UserGrantRole(f.ctx, name, name))
	}
	must(f.admin.RoleGrantPermission(f.ctx, f.user, "a", "z", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(f.admin.AuthEnable(f.ctx))
}

func (f *fleet) put(key string) int64 {
	resp, err := f.admin.Put(f.ctx, key, "")
	check(f.t, err)
	return resp.Header.Revision
}

// follow is one watcher.
type follow struct {
	key  string
	last atomic.Int64 // the revision of the last event
}

// watch fails the test if the watcher ends, gets a response without events, or misses or repeats an event.
func (f *fleet) watch(client *clientv3.Client, key string) {
	responses := client.Watch(f.ctx, key, clientv3.WithCreatedNotify())
	created := <-responses
	check(f.t, created.Err())
	w := &follow{key: key}
	f.follows = append(f.follows, w)
	f.running.Go(func() {
		var version int64
		for r := range responses {
			if len(r.Events) == 0 && f.ctx.Err() == nil {
				f.t.Errorf("the watcher of %s got a response without events: %v", key, r.Err())
			}
			for _, e := range r.Events {
				if version != 0 && e.Kv.Version != version+1 || e.Kv.ModRevision <= created.Header.Revision {
					f.t.Errorf("the watcher of %s from revision %d got %v after version %d", key, created.Header.Revision, e.Kv, version)
				}
				version = e.Kv.Version
				w.last.Store(e.Kv.ModRevision)
			}
		}
	})
}

// watchers starts n clients that watch the keys.
func (f *fleet) watchers(n int, keys ...string) {
	for range n {
		client := f.client()
		for _, key := range keys {
			f.watch(client, key)
		}
	}
}

// holders starts n clients that keep a lease alive. The test fails if one loses it.
func (f *fleet) holders(n int, ttl int64) {
	for range n {
		client := f.client()
		lease, err := client.Grant(f.ctx, ttl)
		check(f.t, err)
		renewals, err := client.KeepAlive(f.ctx, lease.ID)
		check(f.t, err)
		<-renewals
		f.running.Go(func() {
			for range renewals {
			}
			if f.ctx.Err() == nil {
				f.t.Error("a client has lost its lease")
			}
		})
	}
}

// churn writes the key "busy" twice a second, and compacts the whole history each time.
func (f *fleet) churn() {
	f.running.Go(func() {
		for clock.Sleep(f.ctx, 500*time.Millisecond) == nil {
			resp, err := f.admin.Put(f.ctx, "busy", "")
			if err == nil {
				_, _ = f.admin.Compact(f.ctx, resp.Header.Revision) // the next one follows
			}
		}
	})
}

// checkDelivery changes the key of every watcher, and waits for the events.
func (f *fleet) checkDelivery() {
	written := map[string]int64{}
	for _, w := range f.follows {
		if written[w.key] == 0 {
			written[w.key] = f.put(w.key)
		}
		eventually(f.t, "the watcher of "+w.key+" has the last event", func() bool { return w.last.Load() >= written[w.key] })
	}
}

// movesIn returns the number of streams that the clients open in a time.
func (f *fleet) movesIn(d time.Duration) int64 {
	before := f.streams.Load()
	time.Sleep(d)
	return f.streams.Load() - before
}

// metric sums the series of a counter or gauge that have all the label values.
func (g *gateway) metric(t *testing.T, name string, values ...string) int {
	return sumOfSeries(t, g.metrics, name, values...)
}

// sumOfSeries adds the counters and gauges of a name that have all the given label values.
func sumOfSeries(t *testing.T, metrics prometheus.Gatherer, name string, values ...string) (sum int) {
	families, err := metrics.Gather()
	check(t, err)
	for _, family := range families {
		for _, series := range family.Metric {
			missing := slices.Clone(values)
			for _, label := range series.Label {
				missing = slices.DeleteFunc(missing, func(v string) bool { return v == label.GetValue() })
			}
			if family.GetName() == name && len(missing) == 0 {
				sum += int(series.GetCounter().GetValue() + series.GetGauge().GetValue())
			}
		}
	}
	return sum
}

// open returns the number of open streams of a method.
func (g *gateway) open(t *testing.T, method string) int {
	return g.metric(t, "grpc_server_started_total", method) - g.metric(t, "grpc_server_handled_total", method)
}
