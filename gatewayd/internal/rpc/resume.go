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

// HasToken reports whether clientv3 has sent a token.
func HasToken(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)) > 0
}

// ResumesAtProgress reports whether the caller may resume a watcher at the revision of a progress response, instead of
// the next one. clientv3 did that until a patch release of 3.5.
func ResumesAtProgress(ctx context.Context) bool { return clientBefore(ctx, "3.6") }

// LogsInForStreams reports whether the caller logs in before each stream, if it has a password. clientv3 does since 3.5.
func LogsInForStreams(ctx context.Context) bool { return Resumes(ctx) && !clientBefore(ctx, "3.5") }

// clientBefore reports whether the caller is clientv3 before a version, whose minor number has one digit.
func clientBefore(ctx context.Context, version string) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)
	return len(v) > 0 && len(v[0]) == len(version) && v[0] < version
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
