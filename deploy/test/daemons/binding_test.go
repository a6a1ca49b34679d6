package daemons

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// pinnedTo configures a gateway with a fixed member.
func pinnedTo(member string, urls ...string) func(*gatewayd.Config) {
	return func(c *gatewayd.Config) { c.Name, c.Member, c.AdvertiseClientURLs = "pinned-"+member, member, urls }
}

// boundMember returns the member ID in the headers that a client receives.
func boundMember(t *testing.T, client *clientv3.Client) uint64 {
	t.Helper()
	resp, err := client.Get(testContext(t), "k", clientv3.WithSerializable())
	check(t, err)
	return resp.Header.MemberId
}

// listed returns an entry of the member list, or nil.
func listed(t *testing.T, client *clientv3.Client, id uint64) *etcdserverpb.Member {
	t.Helper()
	list, err := client.MemberList(testContext(t))
	check(t, err)
	for _, m := range list.Members {
		if m.ID == id {
			return m
		}
	}
	return nil
}

func TestMembersAreListedWithTheirGateways(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		c.calls.block(consensuspb.Gateways_Announce_FullMethodName, errBlocked) // like a leader of release 0.5.0
		urls, id := [][]string{{"http://one:2379"}, {"http://two:2379", "http://two:4001"}, nil}, c.members[1].id
		client := c.gateway(t, pinnedTo("m0", urls[0]...)).client(t)
		second := c.gateway(t, pinnedTo(fmt.Sprintf("%x", id), urls[1]...))
		boundMember(t, second.client(t)) // a gateway registers before it serves clients
		synctest.Wait()
		for i, m := range c.members {
			want := &etcdserverpb.Member{ID: m.id, Name: fmt.Sprint("m", i), PeerURLs: peerURLs(i), ClientURLs: urls[i]}
			if got := listed(t, client, m.id); !proto.Equal(got, want) {
				t.Errorf("listed %v, want %v", got, want)
			}
		}
		second.stop()
		eventually(t, "a running member without a gateway has no URLs", func() bool { return len(listed(t, client, id).ClientURLs) == 0 })
		c.members[1].stop()
		eventually(t, "a dead member has an unusable URL", func() bool { return slices.Equal(listed(t, client, id).ClientURLs, []string{unusableURL}) })
	})
}

func TestGatewaysThatChoseTheSameMemberSpread(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		c.calls.block(peerpb.Peer_Send_FullMethodName, errBlocked) // no gateway registers before all have chosen
		var clients []*clientv3.Client
		for _, name := range []string{"a-1", "b-1", "c-1"} {
			g := c.startGateway(t, func(c *gatewayd.Config) { c.Name = name })
			// A gateway must stay registered while it rebinds, because the other gateways count it.
			g.calls.observe(func(m any) {
				if proposesRevoke(m) && t.Context().Err() == nil {
					t.Errorf("gateway %s revoked its registration", name)
				}
			})
			clients = append(clients, g.client(t))
		}
		bound := func() map[uint64]bool {
			ids := map[uint64]bool{}
			for _, client := range clients {
				ids[boundMember(t, client)] = true
			}
			return ids
		}
		if ids := bound(); len(ids) != 1 {
			t.Fatalf("the gateways chose different members: %v", ids)
		}
		c.calls.unblock()
		eventually(t, "each member has a gateway", func() bool { return len(bound()) == len(c.members) })
		for _, m := range c.members {
			eventually(t, "the member's gateway is listed", func() bool { return len(listed(t, clients[0], m.id).ClientURLs) == 1 })
		}
	})
}

func proposesRevoke(message any) bool {
	request, _ := message.(*consensuspb.ProposeRequest)
	return slices.ContainsFunc(request.GetPayloads(), func(payload []byte) bool {
		var batch logpb.Batch
		return proto.Unmarshal(payload, &batch) == nil &&
			slices.ContainsFunc(batch.Commands, func(c *logpb.Command) bool { return c.Kind == logpb.Command_LEASE_REVOKE })
	})
}

func TestOldGatewayYieldsToAPinnedOne(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		old := c.gateway(t, nil).client(t) // its name sorts first
		id := boundMember(t, old)
		time.Sleep(4 * time.Second) // the frequent checks of a new gateway are over
		pinned := c.gateway(t, pinnedTo(fmt.Sprintf("%x", id))).client(t)
		eventually(t, "the old gateway rebinds", func() bool { return boundMember(t, old) != id })
		if got := boundMember(t, pinned); got != id {
			t.Errorf("the pinned gateway is bound to %x, want %x", got, id)
		}
	})
}

func TestPinnedGatewayOutlivesItsMemberAndReturns(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		client := c.gateway(t, pinnedTo("m1")).client(t)
		c.remove(t, 1)
		eventually(t, "the gateway rebinds", func() bool { return boundMember(t, client) != c.members[1].id })
		if m := listed(t, client, boundMember(t, client)); len(m.GetClientURLs()) == 0 {
			t.Errorf("the gateway is not listed with its new member %v", m)
		}
		c.rejoin(t, 1)
		eventually(t, "the gateway returns", func() bool { return boundMember(t, client) == c.members[1].id })
	})
}

func TestResponsesDescribeTheBoundMember(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		g, ctx, m := c.gateway(t, pinnedTo("m1")), testContext(t), c.members[1]
		client, watch := g.client(t), openWatch(t, ctx, g.conn(t), 0)
		put, err := client.Put(ctx, "k", "v")
		check(t, err)
		event, err := watch.Recv()
		check(t, err)
		raft, err := consensuspb.NewConsensusClient(m.conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
		check(t, err)
		g.calls.observe(func(m any) {
			switch m := m.(type) {
			case *storepb.Status:
				m.DiskBytes, m.LiveBytes, m.DataBytes = 4096, 512, 1024
			case *storepb.HashResponse:
				m.Hash = 77
			}
		})
		hash, err := client.HashKV(ctx, "gateway", 0)
		if err != nil || hash.Hash != 77 {
			t.Fatalf("hash: %v, %v", hash, err)
		}
		s, err := client.Status(ctx, "gateway")
		if err != nil || s.Leader != c.members[0].id || s.RaftTerm != raft.Term || s.RaftIndex < raft.Commit || s.RaftAppliedIndex < 2 ||
			s.DbSize != 4096 || s.DbSizeInUse != 1024 || s.IsLearner || len(s.Errors) != 0 || strings.Count(s.Version, ".") != 2 {
			t.Fatalf("status: %v, %v", s, err)
		}
		alarms, err := client.AlarmList(ctx)
		if err != nil || len(alarms.Alarms) != 0 {
			t.Fatalf("alarms: %v, %v", alarms, err)
		}
		want := &etcdserverpb.ResponseHeader{ClusterId: raft.ClusterId, MemberId: m.id, Revision: 2, RaftTerm: raft.Term}
		for i, got := range []*etcdserverpb.ResponseHeader{put.Header, event.Header, hash.Header, s.Header, alarms.Header} {
			got.ProtoReflect().SetUnknown(nil) // the leader ID of etcd 3.8
			if !proto.Equal(got, want) {
				t.Errorf("header %d is %v, want %v", i, got, want)
			}
		}
		added, err := client.MemberAdd(ctx, peerURLs(2))
		if err != nil || added.Member.ID == 0 || added.Member.IsLearner || len(added.Members) != 3 {
			t.Errorf("member add: %v, %v", added, err)
		}
	})
}

func TestMemberThatLosesItsVoteDuringAProbeIsNotReady(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		const notVoting = "does not vote yet"
		g := c.gateway(t, func(c *gatewayd.Config) { c.Member, c.RequestTimeout = "m1", waitMax })
		transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return g.dial(ctx, addr) }}
		probe := func(within time.Duration) string {
			resp, err := (&http.Client{Transport: transport, Timeout: within}).Get("http://gateway/readyz/caught_up")
			if err != nil {
				return err.Error()
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body) // a short body fails the comparison
			return string(body)
		}
		eventually(t, "the member is ready", func() bool { return probe(waitMax) == "ok\n" })

		delay, release := context.WithCancel(t.Context())
		defer release()
		g.calls.observe(func(m any) {
			if _, ok := m.(*storepb.Status); ok {
				<-delay.Done()
			}
		})
		result := make(chan string, 1)
		go func() { result <- probe(waitMax) }()
		time.Sleep(time.Second) // the probe now waits for the store's status
		c.remove(t, 1)
		c.calls.block(address(1)+consensuspb.Consensus_Deliver_FullMethodName, errBlocked) // prevents the promotion
		c.rejoin(t, 1)
		eventually(t, "the gateway knows the new member", func() bool { return strings.Contains(probe(time.Second), notVoting) })
		release()
		if got := <-result; !strings.Contains(got, notVoting) {
			t.Errorf("the probe returned %q", got)
		}
		if m := listed(t, g.client(t), c.members[1].id); m == nil || m.Name != "" || m.IsLearner {
			t.Errorf("a pending voter is listed as %v, want a voter that has not started", m)
		}
	})
}

func TestGatewayOfAnUnknownMemberIsNotReady(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := c.startGateway(t, pinnedTo("m7")).Ready(ctx); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "pinned-m7") {
			t.Errorf("Ready returned %v", err)
		}
	})
}

func TestClusterIsFoundByAPeerURL(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		c.gateway(t, func(c *gatewayd.Config) { c.Consensus = peerURLs(0) })
	})
}
