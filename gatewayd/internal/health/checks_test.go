package health

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/version"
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

// stalledLeader is the consensusd of a cluster with one member and no store. With the protocol 0 it acts like release
// 0.9.0, whose stream lacks the stall. Its reasons say which way they have taken.
type stalledLeader struct {
	consensuspb.UnimplementedConsensusServer
	protocol uint32
}

func (l stalledLeader) Observe(_ *consensuspb.ObserveRequest, stream consensuspb.Consensus_ObserveServer) error {
	status := &consensuspb.Status{
		ClusterId: 1, MemberId: 1, Epoch: 1, Term: 1, Leader: 1, Role: consensuspb.Status_LEADER, Protocol: l.protocol,
		Members: []*consensuspb.Member{{Id: 1, Name: "m1", ConsensusAddress: "c1"}},
	}
	if l.protocol != 0 {
		status.WriteStall = "streamed"
	}
	err := stream.Send(status)
	<-stream.Context().Done()
	return err
}

func (stalledLeader) GetStatus(context.Context, *consensuspb.GetStatusRequest) (*consensuspb.Status, error) {
	return &consensuspb.Status{WriteStall: "requested"}, nil
}

// checksOf returns the Checks of a gateway that is bound to the leader. It must be called in a bubble of synctest.
func checksOf(t *testing.T, leader stalledLeader) *Checks {
	fabric := inproc.NewFabric()
	server := fabric.Server("c1")
	t.Cleanup(server.Stop)
	consensuspb.RegisterConsensusServer(server, leader)
	directory := cluster.New(cluster.Config{Seeds: []string{"c1"}, Dialer: fabric})
	go directory.Run(t.Context())
	synctest.Wait()
	return &Checks{
		Directory: directory, Edge: rpc.New(rpc.Config{RequestTimeout: time.Second}), Configured: "m1",
		Overview: &overview.Server{Stalled: func() bool { return false }},
	}
}

func TestStallIsRequestedOnlyFromALeaderThatDoesNotStreamIt(t *testing.T) {
	for protocol, want := range map[uint32]string{0: "requested", version.Protocol(): "streamed"} {
		synctest.Test(t, func(t *testing.T) {
			got := checksOf(t, stalledLeader{protocol: protocol}).WriteStall(t.Context())
			if got != want {
				t.Errorf("the stall of a leader with the protocol %d is %q, want %q", protocol, got, want)
			}
		})
	}
}

func TestOnlyAReadAtItsOwnStoreProvesThatAMemberHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checks := checksOf(t, stalledLeader{})
		for member, proves := range map[uint64]bool{1: true, 2: false} {
			err := checks.CaughtUp(t.Context(), rpc.Reached{At: logid.ID{Index: 1}, Member: member})
			if (err == nil) != proves {
				t.Errorf("after a read at the store of member %d, CaughtUp returned %v", member, err)
			}
		}
	})
}
