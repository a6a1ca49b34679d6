package daemons

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

func TestIsolatedEndpointFailsNoMemberListLockOrElection(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		gateways := map[string]*gateway{}
		for _, name := range []string{"m0", "m1", "m2"} {
			gateways[name] = c.gateway(t, pinnedTo(name))
		}
		dial := func(ctx context.Context, addr string) (net.Conn, error) { return gateways[addr].dial(ctx, addr) }
		client := newClient(t, dial, "m0", "m1", "m2")
		lease, err := client.Grant(t.Context(), 3600)
		check(t, err)
		locks := v3lockpb.NewLockClient(client.ActiveConnection())
		elections := v3electionpb.NewElectionClient(client.ActiveConnection())
		soon := func() context.Context { return within(t, 5*time.Second) }
		gateways["m1"].cutOff(t)
		for range 20 {
			check(t, errorOf(client.MemberList(soon())))

			lock, err := locks.Lock(soon(), &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(lease.ID)})
			check(t, err)
			check(t, errorOf(locks.Unlock(soon(), &v3lockpb.UnlockRequest{Key: lock.Key})))

			won, err := elections.Campaign(soon(), &v3electionpb.CampaignRequest{Name: []byte("election"), Lease: int64(lease.ID)})
			check(t, err)
			check(t, errorOf(elections.Proclaim(soon(), &v3electionpb.ProclaimRequest{Leader: won.Leader})))
			check(t, errorOf(elections.Leader(soon(), &v3electionpb.LeaderRequest{Name: []byte("election")})))
			check(t, errorOf(elections.Resign(soon(), &v3electionpb.ResignRequest{Leader: won.Leader})))
		}
		check(t, errorOf(gateways["m1"].client(t).MemberList(soon(), clientv3.WithSerializable())))
	})
}

// clientv3 does not repeat a RangeStream, so a refusal would fail a read that etcd completes.
func TestRangeStreamWaitsForALeader(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		client := g.client(t)
		g.cutOff(t)
		time.AfterFunc(3*time.Second, g.calls.unblock)
		stream, err := client.GetStream(within(t, time.Minute), "k")
		check(t, err)
		check(t, errorOf(clientv3.GetStreamToGetResponse(stream)))
	})
}

// clientv3 repeats a write after the refusal, but not after the loss of its connection.
func TestStoppingGatewayRefusesTheWritesThatWaitForALeader(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		kv := etcdserverpb.NewKVClient(g.conn(t))
		ctx := asClientv3(within(t, 10*time.Minute))
		check(t, errorOf(kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("k")})))
		g.cutOff(t)
		time.Sleep(2 * time.Second) // a refusal sends a GOAWAY only on a connection of some age
		result := make(chan error, 1)
		go func() { result <- errorOf(kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")})) }()
		synctest.Wait()
		g.stop()
		err := <-result
		if status.Convert(err).Message() != "there is no connection available" {
			t.Errorf("the put failed with %v, want the refusal", err)
		}
	})
}

// A gateway checks no caller until a store has sent it the users and roles. When a cluster boots, that can take longer than
// the request timeout.
func TestWriteOutlastsTheWaitForTheUsers(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		c.calls.block("Store/Read", errBlocked)
		time.AfterFunc(20*time.Second, c.calls.unblock)
		client := c.startGateway(t, nil).client(t)
		put, err := client.Put(within(t, time.Minute), "k", "v")
		check(t, err)
		if put.Header.Revision != 2 {
			t.Errorf("the put has revision %d, want 2", put.Header.Revision)
		}
	})
}
