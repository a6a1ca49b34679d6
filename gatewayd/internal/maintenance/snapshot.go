package maintenance

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// Snapshot sends the state of one store as etcd does: the database, and then its SHA-256. No message has a header.
func (s *Server) Snapshot(_ *etcdserverpb.SnapshotRequest, g grpc.ServerStreamingServer[etcdserverpb.SnapshotResponse]) error {
	ctx := g.Context()
	member, err := s.snapshotSource(ctx)
	if err != nil {
		return err
	}
	client, err := s.Directory.StoreBulk(member)
	if err != nil {
		return s.storeError(ctx, member, err)
	}
	stream, err := client.Snapshot(ctx, &storepb.SnapshotRequest{})
	if err != nil {
		return s.storeError(ctx, member, err)
	}
	sum := sha256.New()
	for {
		chunk, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return g.Send(&etcdserverpb.SnapshotResponse{Blob: sum.Sum(nil), Version: s.StorageVersion})
		}
		if err != nil {
			return s.storeError(ctx, member, err)
		}
		sum.Write(chunk.Blob)
		if err := g.Send(&etcdserverpb.SnapshotResponse{RemainingBytes: chunk.Remaining, Blob: chunk.Blob, Version: s.StorageVersion}); err != nil {
			return err
		}
	}
}

// snapshotSource returns a member whose store has every acknowledged change, and prefers the gateway's member.
//
// Without a leader, no store is known to be current. An operator then chooses a member's data by its endpoint, so another
// store is used only if the gateway's member is down.
func (s *Server) snapshotSource(ctx context.Context) (uint64, error) {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	at, err := s.acknowledged(limited)
	if err != nil {
		return 0, rpc.ReadError(ctx, err)
	}
	own := s.Edge.Identity().MemberID
	m, _ := s.Directory.View().Member(own)
	if at.IsZero() && m.Reachable && members.AwaitMemberAt(limited, s.Directory, own, at) == nil {
		return own, nil
	}
	member, err := cluster.Ask(limited, s.Directory, cluster.Request{Prefer: own}, func(ctx context.Context, member uint64) (uint64, error) {
		return member, s.storeError(ctx, member, members.AwaitMemberAt(ctx, s.Directory, member, at))
	})
	if err == nil || limited.Err() != nil {
		return member, rpc.ReadError(ctx, err)
	}
	// After the code Unavailable, clientv3 would repeat the call silently and without a limit.
	return 0, status.Errorf(codes.FailedPrecondition, "quartet: no store can send a snapshot; the last one failed with %q", status.Convert(err).Message())
}
