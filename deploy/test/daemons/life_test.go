package daemons

import (
	"context"
	"testing"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// longWait outlasts every patience of a gateway. It is simulated time.
const longWait = 30 * time.Second

// inside configures the gateway of a member.
func inside(i int) func(*gatewayd.Config) {
	return func(c *gatewayd.Config) {
		c.Name = "inside"
		c.Member = gatewayd.LocalMember
		c.LocalConsensus = address(i)
	}
}

func soon(t *testing.T) context.Context { return within(t, longWait) }

// rejoinWithoutVote adds a removed member again. Its store receives no entries, which prevents the promotion.
func (c *testCluster) rejoinWithoutVote(t *testing.T, i int) {
	c.calls.block(address(i)+consensuspb.Consensus_Deliver_FullMethodName, errBlocked)
	c.rejoin(t, i)
	time.Sleep(longWait)
}

func (g *gateway) status(t *testing.T) (*etcdserverpb.StatusResponse, error) {
	return etcdserverpb.NewMaintenanceClient(g.conn(t)).Status(soon(t), &etcdserverpb.StatusRequest{})
}

func TestOnlyTheGatewaysOfANewVoterWaitForItsVote(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		c.remove(t, 1)
		c.rejoinWithoutVote(t, 1)
		boundMember(t, c.gateway(t, nil).client(t))
		boundMember(t, c.gateway(t, pinnedTo("m2")).client(t))
		waiting := []*gateway{c.startGateway(t, inside(1)), c.startGateway(t, pinnedTo("m1"))}
		for i, g := range waiting {
			err := g.Ready(soon(t))
			if err == nil {
				t.Errorf("gateway %d is ready before the vote", i)
			}
			_, err = g.client(t).Get(soon(t), "health")
			if err == nil {
				t.Errorf("gateway %d serves a read before the vote", i)
			}
		}
		c.calls.unblock()
		for i, g := range waiting {
			check(t, g.Ready(testContext(t)))
			status, err := g.status(t)
			if err != nil || status.IsLearner || status.Header.MemberId != c.members[1].id {
				t.Errorf("gateway %d is ready with the status %v, %v", i, status, err)
			}
			time.Sleep(time.Millisecond) // far less than the period of the health check
			health, err := healthpb.NewHealthClient(g.conn(t)).Check(soon(t), &healthpb.HealthCheckRequest{})
			if health.GetStatus() != healthpb.HealthCheckResponse_SERVING {
				t.Errorf("gateway %d is ready with the health %v, %v", i, health, err)
			}
		}
	})
}

func TestGatewayInsideAMemberDescribesNoOtherMember(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, inside(1))
		client := g.client(t)
		expect := func(state string) {
			t.Helper()
			time.Sleep(longWait)
			put, err := client.Put(testContext(t), "k", state)
			check(t, err)
			status, err := g.status(t)
			check(t, err)
			if put.Header.MemberId != c.members[1].id || status.Header.MemberId != c.members[1].id {
				t.Errorf("%s: the IDs are %x and %x, want %x", state, put.Header.MemberId, status.Header.MemberId, c.members[1].id)
			}
			if status.Header.Revision != 1 {
				t.Errorf("%s: the status does not have the revision of an empty store: %v", state, status)
			}
		}
		c.members[1].stop()
		expect("down")
		c.remove(t, 1)
		expect("removed")
		c.rejoinWithoutVote(t, 1)
		expect("replaced")
	})
}

func TestGatewayInsideAMemberThatIsRemovedDuringItsJoinServesNothing(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		c.remove(t, 1)
		c.rejoinWithoutVote(t, 1)
		g := c.startGateway(t, inside(1))
		time.Sleep(longWait)
		c.remove(t, 1)
		status, err := g.status(t)
		if err == nil {
			t.Errorf("the gateway responds with %v", status)
		}
	})
}
