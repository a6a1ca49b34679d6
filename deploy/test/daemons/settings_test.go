package daemons

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func inheriting(c *gatewayd.Config) { c.Inherit = true }

// takesOps reports whether a gateway serves a serializable transaction with a number of operations.
func takesOps(t *testing.T, g *gateway, ops int) bool {
	get := &etcdserverpb.RequestOp_RequestRange{RequestRange: &etcdserverpb.RangeRequest{Key: []byte("k"), Serializable: true}}
	txn := &etcdserverpb.TxnRequest{Success: slices.Repeat([]*etcdserverpb.RequestOp{{Request: get}}, ops)}
	_, err := etcdserverpb.NewKVClient(g.conn(t)).Txn(testContext(t), txn)
	return err == nil
}

func awaitDifferences(t *testing.T, at *gateway, name string, want ...string) {
	t.Helper()
	client := gatewaypb.NewOverviewClient(at.conn(t))
	eventually(t, "the summary has the differences of "+name, func() bool {
		summary, _ := client.Get(testContext(t), &gatewaypb.GetRequest{})
		return slices.ContainsFunc(summary.GetGateways(), func(g *gatewaypb.Gateway) bool { return g.Name == name && slices.Equal(g.Differences, want) })
	})
}

func TestGatewayInheritsFromMostMembersOrFromTheLastOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{bubble: true, published: []map[string]string{{"max-txn-ops": "200"}, {"max-txn-ops": "300"}, {"max-txn-ops": "300"}}}
		c.start(t, 3)
		g := c.gateway(t, func(c *gatewayd.Config) { c.Inherit, c.Member = true, "m0" })
		if !takesOps(t, g, 300) || takesOps(t, g, 301) {
			t.Error("the gateway does not have the limit of the majority")
		}
		awaitDifferences(t, g, "gateway-1", "--max-txn-ops is 300, but 200 at member m0")
		if takesOps(t, c.gateway(t, func(c *gatewayd.Config) { c.Name = "program" }), 129) {
			t.Error("a gateway without Inherit has taken the members' limit")
		}

		g.stop()
		c.members[1].stop()
		c.members[2].stop()
		time.Sleep(time.Minute) // longer than any registration
		if g = c.startGateway(t, inheriting); !takesOps(t, g, 200) {
			t.Error("a gateway that starts without a quorum does not have the limit of the remaining member")
		}
	})
}

func TestGatewaysOfSplitMembersAreComparedWithEachOther(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		c.gateway(t, func(c *gatewayd.Config) { c.Name, c.RequestBytesMax = "tiny", 16 }) // below the size of its registration
		g := c.gateway(t, inheriting)
		awaitDifferences(t, g, "gateway-1", "--max-request-bytes is 1572864, but 16 at gateway tiny")
	})
}
