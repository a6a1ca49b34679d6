package stored_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// ledBy returns the lineage of a log whose only term has the given leadership.
func ledBy(leadership uint64) logid.Lineage {
	return logid.Lineage{}.Append(1, 1, leadership).Continued()
}

// describedLog states a lineage in each response.
type describedLog struct{ *storetest.Log }

func (l describedLog) Deliver(stream consensuspb.Consensus_DeliverServer) error {
	return l.Log.Deliver(describedStream{stream})
}

type describedStream struct {
	consensuspb.Consensus_DeliverServer
}

func (s describedStream) Send(r *consensuspb.DeliverResponse) error {
	r.Lineage = ledBy(1).Proto()
	return s.Consensus_DeliverServer.Send(r)
}

// abandonedPeer is a store that has kept running through a rollback, so it is still confirmed.
type abandonedPeer struct {
	storepb.UnimplementedStoreServer
	hashes atomic.Int64
}

func (*abandonedPeer) GetStatus(context.Context, *storepb.GetStatusRequest) (*storepb.Status, error) {
	at := logid.ID{Epoch: storetest.Epoch, Index: 1000, Term: 1}
	return &storepb.Status{ClusterId: storetest.ClusterID, Applied: at.Proto(), Lineage: ledBy(2).UpTo(at.Index).Proto()}, nil
}

func (p *abandonedPeer) Hash(_ context.Context, r *storepb.HashRequest) (*storepb.HashResponse, error) {
	p.hashes.Add(1)
	return &storepb.HashResponse{Epoch: storetest.Epoch, HashRevision: r.Revision, Chain: 1}, nil
}

func TestAbandonedStoresDoNotOutvoteAStoreOfTheCurrentLog(t *testing.T) {
	t.Parallel()
	const comparisons = 3
	c, peer := newCluster(t), &abandonedPeer{}
	log, peers := c.fabric.Server("described"), c.fabric.Server("abandoned")
	defer log.Stop()
	defer peers.Stop()
	consensuspb.RegisterConsensusServer(log, describedLog{c.log})
	storepb.RegisterStoreServer(peers, peer)
	cfg := config(stored.EngineMemory, "")
	cfg.MemberConsensus, cfg.CompareInterval, cfg.RepairsPerDay = []string{"described"}, 20*time.Millisecond, 0
	r := c.start("current", cfg)
	c.write(r.client)
	c.log.SetMembers(storetest.MemberID, member(storetest.MemberID, "current"), member(2, "abandoned"), member(3, "abandoned"))
	c.waitUntil("several comparisons, or a verdict", func() bool { return peer.hashes.Load() > 2*comparisons || c.status(r.client).Fenced != "" })
	if reason := c.status(r.client).Fenced; reason != "" {
		t.Errorf("the store is fenced: %s", reason)
	}
}
