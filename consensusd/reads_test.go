package consensusd_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	clusterview "github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
)

// startIndexer runs a gateway's ReadIndexer until the test ends. local is the address of its member, or empty.
func (c *cluster) startIndexer(g *gate, local string) *consensus.ReadIndexer {
	directory := clusterview.New(clusterview.Config{SilenceMax: time.Minute, Seeds: []string{"m1"}, Local: local, Dialer: g})
	indexer := consensus.NewReadIndexer(directory, nil)
	ctx, cancel := context.WithCancel(c.ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = directory.Run(ctx) })
	running.Go(func() { _ = indexer.Run(ctx) })
	c.t.Cleanup(running.Wait)
	c.t.Cleanup(cancel)
	synctest.Wait()
	return indexer
}

// slowestRead starts reads at the indexers in turn, and returns the longest wait.
func (c *cluster) slowestRead(indexers []*consensus.ReadIndexer, reads int, apart time.Duration) time.Duration {
	waits := make([]time.Duration, reads)
	var running sync.WaitGroup
	for i := range reads {
		running.Go(func() {
			began := time.Now()
			_, _, err := indexers[i%len(indexers)].Wait(c.ctx)
			if err != nil {
				c.t.Error(err)
			}
			waits[i] = time.Since(began)
		})
		time.Sleep(apart)
	}
	running.Wait()
	return slices.Max(waits)
}

// The times are simulated, so they count round trips and do not depend on the machine.
func TestDistantReadsDoNotWaitForEachOther(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *consensusd.Config) { cfg.HeartbeatInterval = 100 * time.Millisecond })
		leader := c.leader()
		follower := c.members[(slices.Index(c.members, leader)+1)%len(c.members)]
		near, far := &gate{Dialer: c.fabric}, &gate{Dialer: c.fabric}
		atLeader, atFollower := c.startIndexer(near, leader.addr), c.startIndexer(near, follower.addr)
		besideLeader := c.startIndexer(near, "")
		distant := []*consensus.ReadIndexer{c.startIndexer(far, ""), c.startIndexer(far, ""), c.startIndexer(far, "")}
		far.delay.Store(int64(roundTrip))
		for _, m := range c.members {
			m.gate.delay.Store(int64(roundTrip / 2))
		}
		for _, row := range []struct {
			name       string
			indexers   []*consensus.ReadIndexer
			roundTrips float64
		}{
			{"at the leader", []*consensus.ReadIndexer{atLeader}, 1.2},
			{"at two gateways beside the leader", []*consensus.ReadIndexer{atLeader, besideLeader}, 1.2},
			{"at a follower", []*consensus.ReadIndexer{atFollower}, 1.2},
			{"at one distant gateway", distant[:1], 2.3},
			{"at three distant gateways", distant, 2.3},
		} {
			c.slowestRead(row.indexers, len(row.indexers), 3*roundTrip) // the first round measures the distance
			// The second of two reads has no later event that could start its round. 400 reads exceed the limit of rounds.
			for _, reads := range []int{2, 400} {
				slowest := c.slowestRead(row.indexers, reads, roundTrip/100)
				if got := float64(slowest) / float64(roundTrip); got > row.roundTrips {
					t.Errorf("%s, the slowest of %d reads took %.2f round trips, want at most %v", row.name, reads, got, row.roundTrips)
				}
			}
		}
		for _, m := range c.members {
			m.gate.delay.Store(0)
		}
	})
}
