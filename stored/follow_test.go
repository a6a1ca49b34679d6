package stored_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// doorway is a member's consensusd that may be shut.
type doorway struct {
	consensuspb.ConsensusServer
	shut  atomic.Bool
	asked atomic.Int64
}

func (d *doorway) Deliver(g consensuspb.Consensus_DeliverServer) error {
	d.asked.Add(1)
	if d.shut.Load() {
		return errs.ErrStopped
	}
	return d.ConsensusServer.Deliver(g)
}

// An empty store would take any log for its own, and hide that its member's was lost;
// one that knows its history may follow another member while its own is away.
func TestEmptyStoreFollowsItsOwnMemberOnly(t *testing.T) {
	c := newCluster(t)
	own, other := &doorway{ConsensusServer: c.log}, &doorway{ConsensusServer: c.log}
	own.shut.Store(true)
	server := c.fabric.Server("own")
	consensuspb.RegisterConsensusServer(server, own)
	consensuspb.RegisterConsensusServer(c.fabric.Server("other"), other)
	cfg := config(stored.EngineMemory, "")
	cfg.MemberConsensus = []string{"own", "other"}
	r := c.start("store", cfg)
	for own.asked.Load() < 5 {
		time.Sleep(time.Millisecond) // a poll
	}
	if n := other.asked.Load(); n != 0 {
		t.Fatalf("an empty store asked another member %d times", n)
	}
	own.shut.Store(false)
	s := storetest.OpenSession(t, c.ctx, c.log, r.client, &logpb.SessionOpen{Nonce: []byte("n")})
	s.Put("a", "1")
	own.shut.Store(true)
	server.Stop()
	s.Put("b", "1")
	if other.asked.Load() == 0 {
		t.Error("nobody was asked for the last entry")
	}
}
