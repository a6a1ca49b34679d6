package watch

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

type contextStream struct {
	pb.Watch_WatchServer
	ctx context.Context
}

func (s contextStream) Context() context.Context { return s.ctx }

// A refusal would cancel the watcher, although its client can log in again and resume.
func TestCreateIsDroppedIfTheSigningKeyIsReplacedWhileItWaits(t *testing.T) {
	ctx, end := context.WithCancelCause(t.Context())
	defer end(nil)
	h := New(DefaultConfig(), Deps{
		Floor: func() int64 { return 0 },
		Authorize: func(context.Context, []byte, []byte) error {
			end(rpc.ErrLogInAgain)
			return rpctypes.ErrGRPCInvalidAuthToken
		},
	})
	s := &stream{rpc: contextStream{ctx: ctx}, opened: make(chan struct{})}
	close(s.opened)
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{}}}
	if r, passed := s.read(h, create); !passed || r.kind != outdated {
		t.Errorf("the hub does not learn that the stream must end: %+v", r)
	}
}
