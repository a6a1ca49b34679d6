package daemons

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
)

// The heartbeats keep their pace, so no store is ejected.
func TestWatcherCatchesUpThoughEveryStoreIsSlow(t *testing.T) {
	for _, members := range []int{1, 3} {
		inBubble(t, members, func(t *testing.T, c *testCluster) {
			written := put(t, c.gateway(t, nil).conn(t), "k", "v")
			c.linkDelay, c.delayed = 4*time.Second, "/History"
			response, err := openWatch(t, testContext(t), c.gateway(t, nil).conn(t), written).Recv()
			if err != nil || len(response.Events) != 1 {
				t.Errorf("%d members: got %v, %v", members, response, err)
			}
		})
	}
}

func TestKeepAliveOutlastsALostQuorumUnlessItsClientFailsOver(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g, ctx := c.gateway(t, func(c *gatewayd.Config) { c.RequestTimeout = 7 * time.Second }), testContext(t)
		leases := etcdserverpb.NewLeaseClient(g.conn(t))
		lease, err := leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{TTL: 60})
		check(t, err)
		held, err := leases.LeaseKeepAlive(ctx)
		check(t, err)
		refused, err := leases.LeaseKeepAlive(asClientv3(ctx))
		check(t, err)

		g.calls.block("", errBlocked)
		time.Sleep(2 * time.Second)
		began, request := time.Now(), &etcdserverpb.LeaseKeepAliveRequest{ID: lease.ID}
		check(t, held.Send(request))
		check(t, refused.Send(request))
		_, err = refused.Recv()
		if err == nil || time.Since(began) > 100*time.Millisecond {
			t.Errorf("the stream of clientv3 returned %v after %v", err, time.Since(began))
		}
		time.AfterFunc(4*time.Second, g.calls.unblock)
		if response, err := held.Recv(); response.GetTTL() != 60 {
			t.Errorf("the other stream returned %v, %v", response, err)
		}
	})
}
