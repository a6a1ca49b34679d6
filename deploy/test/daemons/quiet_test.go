package daemons

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/memory"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// lossyBus is a bus that loses all batches while it is down.
type lossyBus struct {
	*memory.Bus
	down atomic.Bool
}

func newLossyBus() *lossyBus { return &lossyBus{Bus: memory.New(bus.QueueLimits{})} }

func (b *lossyBus) Publish(ctx context.Context, batch *buspb.Batch) error {
	if b.down.Load() {
		return nil
	}
	return b.Bus.Publish(ctx, batch)
}

// withBus runs a test in simulated time, on a cluster with a bus. The store of m0 publishes.
func withBus(t *testing.T, size int, test func(*testing.T, *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{bubble: true, bus: newLossyBus()}
		test(t, c.start(t, size))
	})
}

// writeUntilQuiet writes until the gateways get their events from the bus. Only the publisher's store then builds events.
func writeUntilQuiet(t *testing.T, conn *grpc.ClientConn, gateways ...*gateway) {
	t.Helper()
	eventually(t, "no gateway follows a store", func() bool {
		put(t, conn, "other", "")
		time.Sleep(100 * time.Millisecond) // simulated
		return !slices.ContainsFunc(gateways, func(g *gateway) bool { return len(g.followedStores()) > 0 })
	})
}

// overwrites writes numbered values of the key "k", and checks that a watcher receives them with their previous values.
type overwrites struct {
	writer            *grpc.ClientConn
	watch             etcdserverpb.Watch_WatchClient
	padding           string
	written, received int
}

func watchOverwrites(t *testing.T, writer, watcher *gateway, valueBytes int) *overwrites {
	t.Helper()
	o := &overwrites{writer: writer.conn(t), padding: strings.Repeat("v", valueBytes)}
	revision := put(t, o.writer, "k", o.value(0))
	var err error
	o.watch, err = etcdserverpb.NewWatchClient(watcher.conn(t)).Watch(testContext(t), grpc.MaxCallRecvMsgSize(1<<30))
	check(t, err)
	create(t, o.watch, &etcdserverpb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision + 1, PrevKv: true})
	return o
}

func (o *overwrites) value(n int) string { return fmt.Sprint(n, o.padding) }

// writeAndCompact writes some values, and compacts all but the last. It returns the compact revision.
func (o *overwrites) writeAndCompact(t *testing.T, values int) (revision int64) {
	t.Helper()
	for range values {
		o.written++
		revision = put(t, o.writer, "k", o.value(o.written))
	}
	_, err := etcdserverpb.NewKVClient(o.writer).Compact(testContext(t), &etcdserverpb.CompactionRequest{Revision: revision})
	check(t, err)
	return revision
}

func (o *overwrites) receiveAll(t *testing.T) {
	t.Helper()
	for o.received < o.written {
		resp, err := o.watch.Recv()
		if err != nil || resp.Canceled {
			t.Fatalf("the watch has ended after %d of %d events: %v, %v", o.received, o.written, resp, err)
		}
		for _, e := range resp.Events {
			if string(e.PrevKv.GetValue()) != o.value(o.received) || string(e.Kv.Value) != o.value(o.received+1) {
				t.Fatalf("event %d has the value %.10q after %.10q", o.received+1, e.Kv.Value, e.PrevKv.GetValue())
			}
			o.received++
		}
	}
}

// awaitPurge returns when the stores of some members have purged a compaction, and how long that took.
func awaitPurge(t *testing.T, revision int64, members ...*member) time.Duration {
	t.Helper()
	began := time.Now()
	for _, m := range members {
		_, err := storepb.NewStoreClient(m.conn).WaitCompacted(testContext(t), &storepb.WaitCompactedRequest{CompactRevision: revision})
		check(t, err)
	}
	return time.Since(began)
}

func TestQuietStoreResendsEventsThatItHasPurged(t *testing.T) {
	for name, row := range map[string]struct{ size, leader int }{
		"the publisher dies":            {3, 0},
		"the publisher dies among five": {5, 0},
		"its successor dies":            {3, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withBus(t, row.size, func(t *testing.T, c *testCluster) {
				watcher := c.gateway(t, pinnedTo("m1"))
				o := watchOverwrites(t, c.gateway(t, pinnedTo("m0")), watcher, 10)
				writeUntilQuiet(t, o.writer, watcher)
				c.bus.down.Store(true)
				c.calls.block(storepb.Store_Follow_FullMethodName+"|"+storepb.Handover_Report_FullMethodName, errBlocked)
				o.writeAndCompact(t, 300) // more batches than a store completes at once
				c.moveLeader(t, row.leader)
				if took := awaitPurge(t, o.writeAndCompact(t, 5), c.members...); took > time.Second {
					t.Errorf("a silent gateway has delayed the purge by %v", took)
				}
				c.members[row.leader].stop()
				c.calls.unblock()
				o.receiveAll(t)
			})
		})
	}
}

func TestPurgeWaitsForALateGatewayWhoseEventsExceedTheRing(t *testing.T) {
	const reportPeriod = 2 * time.Second
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		watcher := c.gateway(t, pinnedTo("m1"))
		o := watchOverwrites(t, c.gateway(t, pinnedTo("m0")), watcher, 1<<20)
		writeUntilQuiet(t, o.writer, watcher)
		c.bus.down.Store(true)
		c.calls.block(storepb.Store_Follow_FullMethodName, errBlocked)
		o.writeAndCompact(t, 40)
		time.Sleep(30 * time.Second) // how late the gateway is, in simulated time
		c.members[0].stop()
		c.bus.down.Store(false)
		// The feed passes the gap, and the gateway reports that, before its watcher can read the history.
		time.Sleep(clock.UntilNext(reportPeriod) + reportPeriod - time.Second)
		c.calls.block(storepb.Store_History_FullMethodName, errBlocked)
		time.Sleep(1500 * time.Millisecond)
		c.calls.unblock()
		o.receiveAll(t)
	})
}

func TestGatewaysFollowTheirOwnStoresWhileTheBusIsDown(t *testing.T) {
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		gateways := []*gateway{c.gateway(t, pinnedTo("m0")), c.gateway(t, pinnedTo("m1")), c.gateway(t, pinnedTo("m2"))}
		o := watchOverwrites(t, gateways[0], gateways[1], 10)
		writeUntilQuiet(t, o.writer, gateways...)
		c.bus.down.Store(true)
		for i, g := range gateways {
			eventually(t, "the gateway follows its own store", func() bool {
				o.writeAndCompact(t, 1)
				return slices.Equal(g.followedStores(), []string{storeAddress(i)})
			})
		}
		o.receiveAll(t)
		began := time.Now()
		o.writeAndCompact(t, 1)
		o.receiveAll(t)
		if took := time.Since(began); took != 0 {
			t.Errorf("an event from a followed store took %v of simulated time", took)
		}
		c.bus.down.Store(false)
		writeUntilQuiet(t, o.writer, gateways...)
	})
}

func TestSilentGatewayDelaysThePurgeOfLargeEventsBriefly(t *testing.T) {
	withBus(t, 3, func(t *testing.T, c *testCluster) {
		silent := c.gateway(t, pinnedTo("m2"))
		o := &overwrites{writer: c.gateway(t, pinnedTo("m0")).conn(t), padding: strings.Repeat("v", 1<<20)}
		writeUntilQuiet(t, o.writer, silent)
		if took := awaitPurge(t, o.writeAndCompact(t, 10), c.members...); took > 5*time.Second {
			t.Errorf("the purge of events that all gateways have received took %v", took)
		}
		silent.calls.block(storepb.Handover_Report_FullMethodName, errBlocked)
		if took := awaitPurge(t, o.writeAndCompact(t, 10), c.members...); took > 11*time.Second {
			t.Errorf("a silent gateway has delayed the purge by %v", took)
		}
	})
}

// In simulated time only a timer takes time, so a call that takes none has waited for no timeout and no batch.
func TestCallsThatNeedAQuietFollowerWaitForNoTimer(t *testing.T) {
	for name, disturb := range map[string]func(*testing.T, *testCluster, *gateway){
		"m1 is lost": func(_ *testing.T, c *testCluster, _ *gateway) {
			c.calls.block(address(1)+peerpb.Peer_Send_FullMethodName, errBlocked)
		},
		"m2 is lost": func(_ *testing.T, c *testCluster, _ *gateway) {
			c.calls.block(address(2)+peerpb.Peer_Send_FullMethodName, errBlocked)
		},
		"it sends outcomes": func(_ *testing.T, _ *testCluster, g *gateway) {
			g.calls.block(storeAddress(0)+storepb.Store_Outcomes_FullMethodName, errBlocked)
		},
		"it has the primary": func(t *testing.T, c *testCluster, _ *gateway) {
			c.members[0].stopLessor()
			eventually(t, "a follower's lessor is primary", func() bool { p := c.primaries(t); return len(p) == 1 && p[0] != 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBus(t, 3, func(t *testing.T, c *testCluster) {
				g := c.gateway(t, pinnedTo("m0"))
				client := g.client(t)
				// The loss of the primary lessor's member would need a takeover, which does wait for a timer.
				eventually(t, "the leader's lessor is primary", func() bool { return slices.Equal(c.primaries(t), []int{0}) })
				writeUntilQuiet(t, g.conn(t), g)
				disturb(t, c, g)
				defer c.calls.unblock()
				began := time.Now()
				put(t, g.conn(t), "k", "v")
				lease, err := client.Grant(testContext(t), 60)
				check(t, err)
				_, err = client.KeepAliveOnce(testContext(t), lease.ID)
				check(t, err)
				if took := time.Since(began); took != 0 {
					t.Errorf("a put, a grant and a keep-alive took %v", took)
				}
			})
		})
	}
}
