package rpc

import (
	"context"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Resumes reports whether the caller is clientv3, which opens its watch and keep-alive streams again when they end.
func Resumes(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
}

// Movable reports whether the caller's streams may be ended to spread the load. A client with a token needs a valid
// login for its next stream. After a change of its password, it would lose its watchers and its leases.
func Movable(ctx context.Context) bool {
	return Resumes(ctx) && len(metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)) == 0
}

// ResumesAtProgress reports whether the caller may resume a watcher at the revision of a progress response, instead of
// the next one. clientv3 did that until a patch release of 3.5.
func ResumesAtProgress(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)
	return len(v) > 0 && len(v[0]) == len("3.6") && v[0] < "3.6"
}

// outwaitElection delays a new stream of clientv3 that requires a leader, or its login, for as long as such streams stay
// open without one. The stream may continue one that was handed over, and a refusal would cancel its watchers.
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
