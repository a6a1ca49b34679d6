package rpc

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// ErrConnectionAged ends a stream that its client must open again on another connection.
var ErrConnectionAged = status.Error(codes.Unavailable, "quartet: the connection has reached its maximum age")

// Resumes reports whether the caller is clientv3, which opens its watch and keep-alive streams again when they end.
func Resumes(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
}

// outwaitElection delays a new stream of clientv3 that requires a leader, for as long as such streams stay open without
// one. The stream may continue one that was handed over, and a refusal would cancel its watchers or keep-alives.
func (e *Edge) outwaitElection(ctx context.Context) error {
	if !e.leaderless() || e.leaderOverdue.Load() || !Resumes(ctx) || !RequiresLeader(ctx) {
		return nil
	}
	return e.untilEnded(ctx, true, func(ctx context.Context) error {
		for changed := e.directory.Changed(); e.leaderless(); changed = e.directory.Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				return status.FromContextError(ctx.Err()).Err()
			}
		}
		return nil
	})
}
