package assembly

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// scriptedGateway lists a leader and a second member, which advances to its next state every second.
type scriptedGateway struct {
	grpc.ClientConnInterface
	start  time.Time
	states []*gatewaypb.Member
	err    error
}

func (g scriptedGateway) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	state := min(int(time.Since(g.start).Seconds()), len(g.states)-1)
	leader := &gatewaypb.Member{Name: "m1", Role: "leader", RaftRunning: true, Commit: 10 + uint64(state)}
	reply.(*gatewaypb.Cluster).Members = []*gatewaypb.Member{leader, g.states[state]}
	return g.err
}

func TestAwaitFounders(t *testing.T) {
	late := []*gatewaypb.Member{
		{Name: "m2", Role: "follower"},
		{Name: "m2", Role: "joining", RaftRunning: true, Commit: 11},
		{Name: "m2", Role: "follower", RaftRunning: true, Commit: 11},
		{Name: "m2", Role: "follower", RaftRunning: true, Commit: 12},
	}
	for name, test := range map[string]struct {
		states []*gatewaypb.Member
		err    error
		want   time.Duration
	}{
		"late founder":            {late, nil, 3 * time.Second},
		"broken founder":          {late[:1], nil, 30 * time.Second},
		"auth":                    {late, rpctypes.ErrGRPCUserEmpty, 0},
		"stopped learner":         {[]*gatewaypb.Member{{Name: "m2", Role: "learner"}}, nil, 0},
		"added and never started": {[]*gatewaypb.Member{{Role: "joining"}}, nil, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := AwaitFounders(t.Context(), scriptedGateway{start: start, states: test.states, err: test.err})
			waited := time.Since(start).Truncate(time.Second)
			if err != nil || waited != test.want {
				t.Errorf("%s: returned %v after %v, want nil after %v", name, err, waited, test.want)
			}
		})
	}
}
