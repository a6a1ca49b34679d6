package daemons

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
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
