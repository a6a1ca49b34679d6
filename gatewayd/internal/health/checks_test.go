package health

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// learner is a consensusd whose Raft role is learner.
type learner struct {
	consensuspb.UnimplementedConsensusServer
	pendingVoter bool
}

func (l learner) Observe(_ *consensuspb.ObserveRequest, stream consensuspb.Consensus_ObserveServer) error {
	member := &consensuspb.Member{Id: 1, Name: "m1", ConsensusAddress: "c1", Learner: l.pendingVoter, PendingVoter: l.pendingVoter}
	err := stream.Send(&consensuspb.Status{ClusterId: 1, MemberId: 1, Epoch: 1, Role: consensuspb.Status_LEARNER, Members: []*consensuspb.Member{member}})
	<-stream.Context().Done()
	return err
}

func TestMemberIsNotCaughtUpBeforeItVotes(t *testing.T) {
	for name, member := range map[string]learner{"pending voter": {pendingVoter: true}, "voter that does not know of its promotion": {}} {
		synctest.Test(t, func(t *testing.T) {
			fabric := inproc.NewFabric()
			server := fabric.Server("c1")
			defer server.Stop()
			consensuspb.RegisterConsensusServer(server, member)
			directory := cluster.New(cluster.Config{Seeds: []string{"c1"}, Dialer: fabric})
			go directory.Run(t.Context())
			synctest.Wait()
			checks := Checks{Directory: directory, Edge: rpc.New(rpc.Config{RequestTimeout: time.Second}), Configured: "m1"}
			err := checks.CaughtUp(t.Context(), rpc.Reached{At: logid.ID{Index: 1}})
			if fmt.Sprint(err) != "the member does not vote yet" {
				t.Errorf("%s: CaughtUp returned %v", name, err)
			}
		})
	}
}

// stalledMember is the consensusd of a cluster with two members and no store, whose leader is member 1. Its reasons say
// which way they have taken.
type stalledMember struct {
	consensuspb.UnimplementedConsensusServer
	id          uint64
	role        consensuspb.Status_Role
	streamFails bool
}

func (m stalledMember) Observe(_ *consensuspb.ObserveRequest, stream consensuspb.Consensus_ObserveServer) error {
	if m.streamFails {
		return io.ErrUnexpectedEOF
	}
	err := stream.Send(&consensuspb.Status{
		ClusterId: 1, MemberId: m.id, Epoch: 1, Term: 1, Leader: 1, Role: m.role, WriteStall: "streamed",
		Members: []*consensuspb.Member{{Id: 1, Name: "m1", ConsensusAddress: "c1"}, {Id: 2, Name: "m2", ConsensusAddress: "c2"}},
	})
	<-stream.Context().Done()
	return err
}

func (stalledMember) GetStatus(context.Context, *consensuspb.GetStatusRequest) (*consensuspb.Status, error) {
	return &consensuspb.Status{WriteStall: "requested"}, nil
}

// checksOf returns the Checks of a gateway that is bound to the leader. It must be called in a bubble of synctest.
func checksOf(t *testing.T, leaderStreamFails bool) *Checks {
	fabric := inproc.NewFabric()
	for address, member := range map[string]stalledMember{
		"c1": {id: 1, role: consensuspb.Status_LEADER, streamFails: leaderStreamFails},
		"c2": {id: 2, role: consensuspb.Status_FOLLOWER},
	} {
		server := fabric.Server(address)
		t.Cleanup(server.Stop)
		consensuspb.RegisterConsensusServer(server, member)
	}
	directory := cluster.New(cluster.Config{Seeds: []string{"c1", "c2"}, Dialer: fabric})
	go directory.Run(t.Context())
	synctest.Wait()
	return &Checks{
		Directory: directory, Edge: rpc.New(rpc.Config{RequestTimeout: time.Second}), Configured: "m1",
		Overview: &overview.Server{Stalled: func() bool { return false }},
	}
}

func TestStallIsRequestedOnlyIfTheStreamIsBroken(t *testing.T) {
	for broken, want := range map[bool]string{true: "requested", false: "streamed"} {
		synctest.Test(t, func(t *testing.T) {
			got := checksOf(t, broken).WriteStall(t.Context())
			if got != want {
				t.Errorf("the stall is %q, want %q", got, want)
			}
		})
	}
}

func TestOnlyAReadAtItsOwnStoreProvesThatAMemberHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checks := checksOf(t, false)
		for member, proves := range map[uint64]bool{1: true, 2: false} {
			err := checks.CaughtUp(t.Context(), rpc.Reached{At: logid.ID{Index: 1}, Member: member})
			if (err == nil) != proves {
				t.Errorf("after a read at the store of member %d, CaughtUp returned %v", member, err)
			}
		}
	})
}
