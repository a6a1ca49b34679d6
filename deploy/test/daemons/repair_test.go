package daemons

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The loss of the leader is the slowest case, because the repair needs an election. In simulated time a copy takes no
// time, so the test limits the sum of all timeouts and pauses.
func TestWipedLeaderVotesAgainWithin15Seconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := (&testCluster{bubble: true, selfHeal: true}).start(t, 3)
		g := c.gateway(t, pinnedTo("m1"))
		client := g.client(t)
		put(t, g.conn(t), "k", "v")
		wiped := c.members[0]
		wiped.stop()
		began := time.Now()
		c.openMember(t, 0, false)()
		eventually(t, "m0 votes under a new ID", func() bool {
			list, err := client.MemberList(testContext(t))
			return err == nil && slices.ContainsFunc(list.Members, func(m *etcdserverpb.Member) bool {
				return m.Name == "m0" && m.ID != wiped.id && !m.IsLearner
			})
		})
		if took := time.Since(began); took > 15*time.Second {
			t.Errorf("the repair took %v", took)
		}
	})
}
