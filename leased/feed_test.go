package leased_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lease/leasetest"
)

// requestFeed is a lease feed that reports a position without changes only on request. Without it, the stores of a
// world behave like those of release 0.1.0.
type requestFeed struct {
	storepb.UnimplementedLeaseFeedServer
	store    *storeServer
	requests atomic.Int64
}

func (f *requestFeed) Subscribe(g storepb.LeaseFeed_SubscribeServer) error {
	s := &requestStream{LeaseFeed_SubscribeServer: g, w: f.store.w}
	go func() {
		for r, err := g.Recv(); err == nil; r, err = g.Recv() {
			f.requests.Add(1)
			f.store.w.do(func() { s.wanted = r.WantedIndex; _ = s.reportLocked() })
		}
	}()
	return f.store.Leases(nil, s)
}

// requestStream withholds messages that carry only a position. The world's lock guards its fields.
type requestStream struct {
	storepb.LeaseFeed_SubscribeServer
	w      *world
	last   *storepb.LeaseChanges
	wanted uint64
}

func (s *requestStream) Send(c *storepb.LeaseChanges) error {
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	changed := c.Complete || len(c.Changes) > 0 || c.Claim != s.last.Claim
	s.last = &storepb.LeaseChanges{At: c.At, Claim: c.Claim, ClaimMember: c.ClaimMember, Revision: c.Revision}
	if changed {
		return s.LeaseFeed_SubscribeServer.Send(c)
	}
	return s.reportLocked()
}

func (s *requestStream) reportLocked() error {
	if s.wanted == 0 || s.last.GetAt().GetIndex() < s.wanted {
		return nil
	}
	s.wanted = 0
	return s.LeaseFeed_SubscribeServer.Send(s.last)
}

// withRequestFeed serves a lessor in process, and adds feed to its store.
func withRequestFeed(feed *requestFeed) serve {
	return func(t *testing.T, w *world, member uint64, l *leased.Leased) leasepb.LessorClient {
		feed.store = &storeServer{w: w, id: member}
		storepb.RegisterLeaseFeedServer(w.stores[member], feed)
		return inProcess(t, w, member, l)
	}
}

func TestConformanceWithRequestedPositions(t *testing.T) {
	leasetest.Run(t, func(t *testing.T) *leasetest.Cluster {
		return start(t, 3, time.Hour, func(t *testing.T, w *world, member uint64, l *leased.Leased) leasepb.LessorClient {
			return withRequestFeed(&requestFeed{})(t, w, member, l)
		}).cluster()
	})
}

func TestKeepAliveRequestsAPositionOnlyAfterWrites(t *testing.T) {
	var feed requestFeed
	ls := start(t, 1, time.Hour, withRequestFeed(&feed))
	ls.awaitPrimary()
	ls.command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 1, TTL: 60})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	stream, err := ls.clients[0].KeepAlive(ctx)
	if err != nil {
		t.Fatal(err)
	}
	renew := func() {
		t.Helper()
		_ = stream.Send(&leasepb.KeepAliveBatch{Ids: []int64{1}}) // Recv reports a failure
		if res, err := stream.Recv(); err != nil || res.Ttls[0] != 60 {
			t.Fatalf("keep-alive returned %v, %v", res, err)
		}
	}
	const rounds = 20
	for range rounds {
		for range 3 {
			ls.command(logpb.Command_PUT, &etcdserverpb.PutRequest{})
		}
		renew()
	}
	before := feed.requests.Load()
	if before < rounds {
		t.Fatalf("%d requests for %d keep-alives after writes", before, rounds)
	}
	for range rounds {
		renew()
	}
	if got := feed.requests.Load() - before; got > rounds/4 {
		t.Errorf("%d requests for %d keep-alives without writes", got, rounds)
	}
}
