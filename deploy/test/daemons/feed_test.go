package daemons

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// followedStores returns the addresses at which the gateway has an open change feed.
func (g *gateway) followedStores() (addresses []string) {
	synctest.Wait()
	g.calls.mu.Lock()
	defer g.calls.mu.Unlock()
	for _, s := range g.calls.streams {
		addr, follows := strings.CutSuffix(s.name, storepb.Store_Follow_FullMethodName)
		if follows && s.ClientStream != nil && s.Context().Err() == nil {
			addresses = append(addresses, addr)
		}
	}
	return addresses
}

func TestFeedReturnsToTheLocalStore(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, func(c *gatewayd.Config) { c.Member, c.LocalConsensus = gatewayd.LocalMember, address(0) })
		watch, err := etcdserverpb.NewWatchClient(g.conn(t)).Watch(testContext(t))
		check(t, err)
		create := &etcdserverpb.WatchCreateRequest{Key: []byte("k")}
		check(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}}))
		_, err = watch.Recv()
		check(t, err)
		wantEvent := func(value string) {
			t.Helper()
			put(t, g.conn(t), "k", value)
			if got, err := watch.Recv(); err != nil || len(got.Events) != 1 || string(got.Events[0].Kv.Value) != value {
				t.Fatalf("the watch returned %v, %v, want the value %q", got, err, value)
			}
		}
		g.calls.block(storeAddress(0)+storepb.Store_Follow_FullMethodName, errBlocked)
		wantEvent("remote")
		eventually(t, "the gateway follows another store", func() bool { return len(g.followedStores()) > 0 })
		g.calls.unblock()
		eventually(t, "the gateway follows only its local store", func() bool {
			return slices.Equal(g.followedStores(), []string{storeAddress(0)})
		})
		wantEvent("local")
	})
}

func TestGapBeyondTheRingKeepsUnchangedKeysCached(t *testing.T) {
	skipIfShort(t)
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		ctx := testContext(t)
		g := c.gateway(t, func(c *gatewayd.Config) { c.CachePrefixes = []string{"k", "unchanged"} })
		conn := g.conn(t)
		kv := etcdserverpb.NewKVClient(conn)
		get := func(key string) (value string, cached bool) {
			hits := g.metric(t, "quartet_gatewayd_cache_hits_total")
			value, err := staleGet(ctx, kv, key)
			check(t, err)
			return value, g.metric(t, "quartet_gatewayd_cache_hits_total") > hits
		}
		for _, key := range []string{"k", "unchanged"} {
			put(t, conn, key, "old")
			eventually(t, "the key is cached", func() bool {
				_, cached := get(key)
				return cached
			})
		}
		watch := openWatch(t, ctx, conn, 0)

		g.calls.block(storepb.Store_Follow_FullMethodName, errBlocked)
		put(t, conn, "k", "new")
		for i := range 40 { // more than any ring holds
			put(t, conn, fmt.Sprint("large", i), strings.Repeat("x", 1<<20))
		}
		g.calls.block(storepb.Store_Scan_FullMethodName, errBlocked) // the feed continues, but the cache cannot load its prefixes again

		event, err := watch.Recv()
		if err != nil || len(event.Events) != 1 || string(event.Events[0].Kv.Value) != "new" {
			t.Fatalf("the watch returned %v, %v", event, err)
		}
		value, cached := get("unchanged")
		if value != "old" || !cached {
			t.Errorf("the unchanged key has the value %q; from the cache: %v", value, cached)
		}
		value, _ = get("k")
		if value != "new" {
			t.Errorf("the changed key has the value %q", value)
		}
	})
}

func TestGatewaysThatStartTogetherSpreadWithTheirFeeds(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		gateways := []*gateway{c.gateway(t, pinnedTo("m0")), c.gateway(t, pinnedTo("m1"))}
		choose := make(chan struct{})
		for i := range 7 {
			g := c.startGateway(t, func(c *gatewayd.Config) { c.Name = fmt.Sprint("added", i) })
			var chosen atomic.Bool
			g.calls.observe(func(m any) {
				_, proposes := m.(*consensuspb.ProposeRequest)
				if proposes { // no gateway registers before all have chosen
					chosen.Store(true)
					<-choose
				}
			})
			eventually(t, "the gateway has chosen a member", chosen.Load)
			gateways = append(gateways, g)
		}
		close(choose)
		time.Sleep(15 * time.Second) // simulated; the spread must be reached by then, and must last
		bound := map[uint64]int{}
		feeds := map[string]int{}
		for _, g := range gateways {
			bound[boundMember(t, g.client(t))]++
			feeds[strings.Join(g.followedStores(), ",")]++
		}
		for i, m := range c.members {
			if bound[m.id] != 3 || feeds[storeAddress(i)] != 3 {
				t.Errorf("member %d has %d gateways and %d change feeds, want 3", i, bound[m.id], feeds[storeAddress(i)])
			}
		}
	})
}
