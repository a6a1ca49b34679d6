package members

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// The interceptor leaves this check to the method.
func TestMemberAddNeedsAnAdmin(t *testing.T) {
	for _, refusal := range []error{rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCUserEmpty} {
		s := New(Deps{Admin: func(context.Context) error { return refusal }})
		for _, learner := range []bool{false, true} {
			_, err := s.MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:2380"}, IsLearner: learner})
			if !errors.Is(err, refusal) {
				t.Errorf("learner=%t: got %v, want %v", learner, err, refusal)
			}
		}
	}
}
