package daemons

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// These tests run in simulated time, in which only a timer takes time. A call that takes none has not waited for a batch.

// uncached binds a gateway to a member, whose store then serves all its reads.
func uncached(member string) func(*gatewayd.Config) {
	return func(c *gatewayd.Config) {
		pinnedTo(member)(c)
		c.CacheBytes = 0
	}
}

// appliedRevision returns the revision of a member's store, without waking it.
func (m *member) appliedRevision(t *testing.T) int64 {
	t.Helper()
	synctest.Wait()
	return int64(sumOfSeries(t, m.metrics, "quartet_stored_revision"))
}

// scannedRevision returns the revision at which a member's store serves a serializable read of a large range.
func (m *member) scannedRevision(t *testing.T) int64 {
	t.Helper()
	all, err := proto.Marshal(&etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	check(t, err)
	scan, err := storepb.NewStoreClient(m.conn).Scan(testContext(t), &storepb.ScanRequest{Range: all})
	check(t, err)
	chunk, err := scan.Recv()
	check(t, err)
	return chunk.Revision
}

// leaveFollowersBehind writes until the leader holds back the last commit from all followers, which are then on standby.
// It returns the last revision.
func (c *testCluster) leaveFollowersBehind(t *testing.T, writer *gateway) (revision int64) {
	t.Helper()
	conn := writer.conn(t)
	commit := func(m *member) int { return sumOfSeries(t, m.metrics, "quartet_consensusd_commit_index") }
	eventually(t, "all followers are behind", func() bool {
		c.writeUntilStandby(t, conn)
		began := time.Now()
		for range 5 {
			revision = put(t, conn, "k", "v")
		}
		if took := time.Since(began); took != 0 {
			t.Fatalf("puts beside members on standby took %v", took)
		}
		return !slices.ContainsFunc(c.members[1:], func(m *member) bool {
			return m.appliedRevision(t) == revision || commit(m) == commit(c.members[0])
		})
	})
	return revision
}

func TestMemberOnStandbyIsCurrentAtOnce(t *testing.T) {
	// Each call returns the revision at which member i has served it.
	get := func(r *etcdserverpb.RangeRequest) func(*testing.T, *testCluster, int, *gateway) int64 {
		return func(t *testing.T, _ *testCluster, _ int, g *gateway) int64 {
			resp, err := etcdserverpb.NewKVClient(g.conn(t)).Range(testContext(t), r)
			check(t, err)
			return resp.Kvs[0].ModRevision
		}
	}
	for name, call := range map[string]func(*testing.T, *testCluster, int, *gateway) int64{
		"linearizable get": get(&etcdserverpb.RangeRequest{Key: []byte("k")}),
		"serializable get": get(&etcdserverpb.RangeRequest{Key: []byte("k"), Serializable: true}),
		"scan":             func(t *testing.T, c *testCluster, i int, _ *gateway) int64 { return c.members[i].scannedRevision(t) },
		"status": func(t *testing.T, c *testCluster, i int, _ *gateway) int64 {
			status, err := storepb.NewStoreClient(c.members[i].conn).GetStatus(testContext(t), &storepb.GetStatusRequest{})
			check(t, err)
			return status.Revision
		},
		"hash": func(t *testing.T, c *testCluster, i int, _ *gateway) int64 {
			hash, err := storepb.NewStoreClient(c.members[i].conn).Hash(testContext(t), &storepb.HashRequest{})
			check(t, err)
			return hash.HashRevision
		},
		"defragmentation": func(t *testing.T, c *testCluster, i int, _ *gateway) int64 {
			_, err := storepb.NewStoreClient(c.members[i].conn).Reclaim(testContext(t), &storepb.ReclaimRequest{})
			check(t, err)
			return c.members[i].appliedRevision(t)
		},
		"leadership transfer": func(t *testing.T, c *testCluster, i int, _ *gateway) int64 {
			_, err := consensuspb.NewMembersClient(c.members[0].conn).MoveLeader(testContext(t), &consensuspb.MoveLeaderRequest{Target: c.members[i].id})
			check(t, err)
			return c.members[i].appliedRevision(t)
		},
	} {
		for _, at := range []struct{ size, member int }{{3, 1}, {3, 2}, {5, 4}} {
			t.Run(fmt.Sprintf("%s at m%d of %d", name, at.member, at.size), func(t *testing.T) {
				withBus(t, at.size, func(t *testing.T, c *testCluster) {
					reader := c.gateway(t, uncached(fmt.Sprint("m", at.member)))
					want := c.leaveFollowersBehind(t, c.gateway(t, pinnedTo("m0")))
					began := time.Now()
					got := call(t, c, at.member, reader)
					if took := time.Since(began); got != want || took != 0 {
						t.Errorf("got revision %d after %v, want %d at once", got, took, want)
					}
				})
			})
		}
	}
}

func TestMembersOnStandbyReceiveEveryWriteSoon(t *testing.T) {
	withBus(t, 5, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, pinnedTo("m0"))
		want := c.leaveFollowersBehind(t, g)
		time.Sleep(30 * time.Millisecond)
		for i, m := range c.members {
			if got := m.appliedRevision(t); got != want {
				t.Errorf("m%d has revision %d, want %d", i, got, want)
			}
		}
		if ejected := g.metric(t, "quartet_gatewayd_ejected_stores"); ejected != 0 {
			t.Errorf("the gateway has ejected %d stores", ejected)
		}
	})
}

func TestStoreThatIsReadStaysAwake(t *testing.T) {
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		writer := c.gateway(t, pinnedTo("m0"))
		reader := etcdserverpb.NewKVClient(c.gateway(t, uncached("m1")).conn(t))
		c.leaveFollowersBehind(t, writer)
		conn := writer.conn(t)
		for range 10 {
			_, err := staleGet(testContext(t), reader, "k")
			check(t, err)
			for range 5 {
				if want := put(t, conn, "k", "v"); c.members[1].appliedRevision(t) != want {
					t.Fatal("a store that is read has received a put late")
				}
				time.Sleep(100 * time.Millisecond)
			}
		}
		eventually(t, "the other follower is on standby", func() bool {
			_, err := staleGet(testContext(t), reader, "k")
			check(t, err)
			return putOnStandby(t, conn, c.members[2])
		})
	})
}

func TestDistantMemberStaysAwake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{bubble: true, bus: newLossyBus()}
		c.calls.delay = 10 * time.Millisecond
		c.calls.delayed = consensuspb.ReadIndexes_Stream_FullMethodName
		conn := c.start(t, 3).gateway(t, pinnedTo("m0")).conn(t)
		for range 100 {
			if want := put(t, conn, "k", "v"); c.members[1].appliedRevision(t) != want {
				t.Fatal("a distant store has received a put late")
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func TestStoreOnStandbyServesWithoutALeader(t *testing.T) {
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		want := c.leaveFollowersBehind(t, c.gateway(t, pinnedTo("m0")))
		eventually(t, "the store has the last put", func() bool { return c.members[1].appliedRevision(t) == want })
		c.calls.block(peerpb.Peer_Send_FullMethodName, errBlocked)
		defer c.calls.unblock()
		began := time.Now()
		for range 3 {
			if got := c.members[1].scannedRevision(t); got != want {
				t.Fatalf("got revision %d, want %d", got, want)
			}
		}
		if took := time.Since(began); took > 50*time.Millisecond {
			t.Errorf("three serializable reads took %v", took)
		}
	})
}

func TestLossOfAFollowerDelaysNoPutBesideAMemberOnStandby(t *testing.T) {
	for _, lost := range []int{1, 2} { // commits have depended on one of them
		withBus(t, 3, func(t *testing.T, c *testCluster) {
			g := c.gateway(t, pinnedTo("m0"))
			c.leaveFollowersBehind(t, g)
			began := time.Now()
			c.calls.block(address(lost)+peerpb.Peer_Send_FullMethodName, errBlocked)
			defer c.calls.unblock()
			put(t, g.conn(t), "k", "v")
			if took := time.Since(began); took != 0 {
				t.Errorf("without m%d, a put took %v", lost, took)
			}
		})
	}
}

func TestPrimaryLessorOfAFollowerKeepsItsStoreAwake(t *testing.T) {
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, pinnedTo("m0"))
		c.leaveFollowersBehind(t, g)
		c.members[0].stopLessor()
		conn := g.conn(t)
		for range 100 {
			put(t, conn, "k", "v")
			time.Sleep(100 * time.Millisecond)
		}
		client := g.client(t)
		began := time.Now()
		lease, err := client.Grant(testContext(t), 60)
		check(t, err)
		_, err = client.KeepAliveOnce(testContext(t), lease.ID)
		check(t, err)
		if took := time.Since(began); took != 0 {
			t.Errorf("the first keep-alive of a lease took %v", took)
		}
	})
}

func TestStoreThatSendsOutcomesStaysAwake(t *testing.T) {
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, pinnedTo("m0"))
		c.leaveFollowersBehind(t, g)
		g.calls.block(storeAddress(0)+storepb.Store_Outcomes_FullMethodName, errBlocked)
		conn := g.conn(t)
		for range 30 {
			began := time.Now()
			put(t, conn, "k", "v")
			if took := time.Since(began); took != 0 {
				t.Fatalf("a put whose outcome comes from a follower took %v", took)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}
