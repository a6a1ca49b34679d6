package maintenance

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// refusesAlice accepts the commands of any other caller.
type refusesAlice struct{}

func (refusesAlice) Propose(ctx context.Context, _ logpb.Command_Kind, _ []byte) (*storepb.Outcome, error) {
	if auth.CallerOf(ctx, auth.Anonymous).User == "alice" {
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	return &storepb.Outcome{}, nil
}

// The gateway admits every user to the method, and only the stores require an admin.
func TestAlarmIsProposedAsItsCaller(t *testing.T) {
	s := &Server{Deps: Deps{Edge: rpc.New(rpc.Config{Directory: &laggingCluster{}, RequestTimeout: never}), Session: refusesAlice{}}}
	ctx := auth.WithCaller(t.Context(), auth.Caller{User: "alice", Revision: 5})
	for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
		_, err := s.Alarm(ctx, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE})
		if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("%v: %v", action, err)
		}
	}
}
