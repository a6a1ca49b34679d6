package health

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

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
			err := checks.CaughtUp(t.Context(), logid.ID{Index: 1})
			if fmt.Sprint(err) != "the member does not vote yet" {
				t.Errorf("%s: CaughtUp returned %v", name, err)
			}
		})
	}
}
