package maintenance

import (
	"crypto/sha256"
	"errors"
	"io"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// Snapshot sends the member's state as etcd does: the database, then the SHA-256
// of it. No message has a header.
func (s *Server) Snapshot(_ *etcdserverpb.SnapshotRequest, g grpc.ServerStreamingServer[etcdserverpb.SnapshotResponse]) error {
	ctx := g.Context()
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	client, err := s.Directory.StoreBulk(s.Edge.Identity().MemberID)
	if err != nil {
		return rpc.ReadError(ctx, err)
	}
	stream, err := client.Snapshot(ctx, &storepb.SnapshotRequest{})
	if err != nil {
		return rpc.ReadError(ctx, err)
	}
	sum := sha256.New()
	for {
		chunk, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return g.Send(&etcdserverpb.SnapshotResponse{Blob: sum.Sum(nil), Version: s.StorageVersion})
		}
		if err != nil {
			return rpc.ReadError(ctx, err)
		}
		sum.Write(chunk.Blob)
		if err := g.Send(&etcdserverpb.SnapshotResponse{RemainingBytes: chunk.Remaining, Blob: chunk.Blob, Version: s.StorageVersion}); err != nil {
			return err
		}
	}
}
