package stored_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// alteredLog delivers another command in the place of one entry's command.
type alteredLog struct {
	*storetest.Log
	index   uint64
	command *logpb.Command
}

func (l alteredLog) Deliver(stream consensuspb.Consensus_DeliverServer) error {
	return l.Log.Deliver(alteredStream{stream, l})
}

type alteredStream struct {
	consensuspb.Consensus_DeliverServer
	log alteredLog
}

func (s alteredStream) Send(r *consensuspb.DeliverResponse) error {
	r = proto.CloneOf(r)
	for _, e := range r.Entries {
		if e.Index != s.log.index {
			continue
		}
		batch := &logpb.Batch{}
		err := proto.Unmarshal(e.Payload, batch)
		if err != nil {
			return err
		}
		batch.Commands[0] = s.log.command
		e.Payload, err = proto.Marshal(batch)
		if err != nil {
			return err
		}
	}
	return s.Consensus_DeliverServer.Send(r)
}

func compactAt(revision int64) *logpb.Command {
	return storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision})
}

// comparing is the configuration of a store that compares often, and stays fenced.
func comparing(consensus string) stored.Config {
	cfg := config(stored.EngineMemory, "")
	cfg.MemberConsensus = []string{consensus}
	cfg.CompareInterval, cfg.RepairsPerDay = 10*time.Millisecond, 0
	return cfg
}

// diverge starts peers that apply the command common, and a store that applies odd instead. No command follows.
func (c *cluster) diverge(peers int, common, odd *logpb.Command) running {
	members := []*consensuspb.Member{member(storetest.MemberID, "odd")}
	members[0].ConsensusAddress = "consensus"
	var peer running
	for i := range peers {
		m := member(uint64(2+i), fmt.Sprint("peer", i))
		members = append(members, m)
		peer = c.startPeer(m.Id, m.Name)
	}
	c.log.SetMembers(storetest.MemberID, members...)
	s := storetest.OpenSession(c.t, c.ctx, c.log, peer.client, &logpb.SessionOpen{Nonce: []byte("n")})
	for range 3 {
		s.Put("k", "v")
	}
	consensuspb.RegisterConsensusServer(c.fabric.Server("altered"), alteredLog{c.log, s.Propose(common), odd})
	return c.start("odd", comparing("altered"))
}

func TestComparisonFindsEachDivergence(t *testing.T) {
	t.Parallel()
	grant := func(ttl int64) *logpb.Command {
		return storetest.Command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 7, TTL: ttl})
	}
	addUser := func(name string) *logpb.Command {
		request, err := proto.Marshal(&etcdserverpb.InternalRaftRequest{AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: name}})
		noError(t, err)
		return storetest.Command(logpb.Command_AUTH, &logpb.AuthChange{Request: request, Secret: []byte("secret")})
	}
	write, nothing := storetest.Put("k", "w"), storetest.Delete("absent", "")
	for name, kind := range map[string]struct {
		common, odd *logpb.Command
	}{
		"extra revision":     {nothing, write},
		"missing revision":   {write, nothing},
		"another value":      {write, storetest.Put("k", "x")},
		"later compaction":   {compactAt(2), compactAt(3)},
		"earlier compaction": {compactAt(3), compactAt(2)},
		"missing lease":      {grant(60), nothing},
		"another TTL":        {grant(60), grant(61)},
		"another user":       {addUser("a"), addUser("b")},
	} {
		start := func(t *testing.T, peers int) (*cluster, running) {
			t.Parallel()
			c := newCluster(t)
			return c, c.diverge(peers, kind.common, kind.odd)
		}
		t.Run(name+", three members", func(t *testing.T) {
			c, odd := start(t, 2)
			c.waitUntil("the store is fenced", func() bool { return strings.Contains(c.status(odd.client).Fenced, "majority") })
		})
		t.Run(name+", two members", func(t *testing.T) {
			c, odd := start(t, 1)
			c.waitUntil("the alarm is raised", func() bool {
				status := c.status(odd.client)
				corrupt := func(a *storepb.Alarm) bool { return a.Type == int32(etcdserverpb.AlarmType_CORRUPT) }
				return status.Fenced == "" && slices.ContainsFunc(status.Alarms, corrupt)
			})
		})
	}
}

// The store under test is a copy. It has one peer, so a single wrong comparison raises the alarm.
func TestComparisonAcceptsLagAndCompaction(t *testing.T) {
	t.Parallel()
	const comparisons = 10
	for _, lagging := range []string{"neither", "peer", "copy"} {
		t.Run(lagging, func(t *testing.T) {
			t.Parallel()
			c, hashes := newCluster(t), new(atomic.Int64)
			c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return countedHashes{s, hashes} }
			gates := map[string]*gatedLog{"peer": {peerLog: peerLog{c.log, 2}}, "copy": {peerLog: peerLog{c.log, storetest.MemberID}}}
			for name, log := range gates {
				consensuspb.RegisterConsensusServer(c.fabric.Server("log of "+name), log)
			}
			s := c.write(c.startPeer(3, "writer").client)
			cfg := comparing("log of peer")
			cfg.CompareInterval = 0
			c.revision(c.start("peer", cfg).client)
			own := member(storetest.MemberID, "copy")
			own.ConsensusAddress = "consensus"
			c.log.SetMembers(storetest.MemberID, own, member(2, "peer"))
			c.log.Truncate(uint64(c.log.Last().Index))
			cfg = comparing("log of copy")
			cfg.CompareKeysInterval = cfg.CompareInterval
			copied := c.start("copy", cfg)
			c.revision(copied.client)
			c.waitUntil("the copy is confirmed", func() bool { return !c.status(copied.client).Unconfirmed })

			want := hashes.Load() + comparisons
			if lagging == "copy" {
				want = hashes.Load() + 2 // each comparison waits for the store to catch up
			}
			if gate := gates[lagging]; gate != nil {
				gate.closed.Store(true)
			}
			c.waitUntil("several comparisons under load", func() bool {
				s.Do(compactAt(s.Put("k", "v")))
				return hashes.Load() > want
			})
			s.Put("no alarm", "blocks this write")
			status := c.status(copied.client)
			if len(status.Alarms) > 0 || status.Fenced != "" {
				t.Errorf("the status is %v", status)
			}
		})
	}
}

// countedHashes counts the requests for a hash.
type countedHashes struct {
	storepb.StoreServer
	count *atomic.Int64
}

func (c countedHashes) Hash(ctx context.Context, r *storepb.HashRequest) (*storepb.HashResponse, error) {
	c.count.Add(1)
	return c.StoreServer.Hash(ctx, r)
}

// gatedLog delivers nothing more once it is closed.
type gatedLog struct {
	peerLog
	closed atomic.Bool
}

func (l *gatedLog) Deliver(stream consensuspb.Consensus_DeliverServer) error {
	return l.Log.Deliver(gatedStream{stream, &l.closed})
}

type gatedStream struct {
	consensuspb.Consensus_DeliverServer
	closed *atomic.Bool
}

func (s gatedStream) Send(r *consensuspb.DeliverResponse) error {
	if s.closed.Load() {
		return nil
	}
	return s.Consensus_DeliverServer.Send(r)
}
