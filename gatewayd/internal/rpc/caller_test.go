package rpc_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

func TestHandlersRunOnlyAsTheCheckedCaller(t *testing.T) {
	const method = pb.Maintenance_Snapshot_FullMethodName
	alice := auth.Caller{User: "alice", Revision: 5}
	for _, md := range []metadata.MD{nil, metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)} {
		for refusal, want := range map[error][]auth.Caller{nil: {alice, alice}, rpctypes.ErrGRPCPermissionDenied: nil, rpctypes.ErrGRPCTimeout: nil} {
			e := newEdge(newDirectory(1, 1))
			e.CheckCaller = func(ctx context.Context, checked string) (context.Context, error) {
				if checked != method {
					t.Errorf("the method %q is checked", checked)
				}
				return auth.WithCaller(ctx, alice), refusal
			}
			var served []auth.Caller
			serve := func(ctx context.Context) error {
				r := rpc.Read(ctx, storepb.ReadRequest_RANGE, nil)
				served = append(served, auth.Caller{User: r.User, Revision: r.AuthRevision})
				return nil
			}
			ctx := metadata.NewIncomingContext(t.Context(), md)
			_, unary := e.Unary(ctx, nil, &grpc.UnaryServerInfo{FullMethod: method},
				func(ctx context.Context, r any) (any, error) { return r, serve(ctx) })
			stream := e.Stream(nil, serverStream{ctx: ctx}, &grpc.StreamServerInfo{FullMethod: method},
				func(_ any, s grpc.ServerStream) error { return serve(s.Context()) })
			if !errors.Is(unary, refusal) || !errors.Is(stream, refusal) || !slices.Equal(served, want) {
				t.Errorf("the check returns %v: got %v and %v, and served %v", refusal, unary, stream, served)
			}
		}
	}
}

func TestReadWithoutACallerIsAnonymous(t *testing.T) {
	r := rpc.Read(t.Context(), storepb.ReadRequest_RANGE, nil)
	if r.AuthRevision != auth.Anonymous.Revision {
		t.Error(r)
	}
}
