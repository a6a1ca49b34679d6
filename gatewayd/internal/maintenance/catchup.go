package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// readIndexPause is the pause before a failed request for a read index is repeated.
const readIndexPause = 10 * time.Millisecond

// catchUp waits, for at most the request timeout, until the store of a member has applied every acknowledged change.
// It does not wait for a store whose consensusd is down, because that store may never get the entries.
func (s *Server) catchUp(ctx context.Context, member uint64) error {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	at, err := s.acknowledged(limited)
	if err != nil {
		return rpc.ReadError(ctx, err)
	}
	m, _ := s.Directory.View().Member(member)
	if !m.Reachable && !at.IsZero() {
		return s.unavailable("consensusd", member, "its store may be behind")
	}
	return s.storeError(ctx, member, members.AwaitMemberAt(limited, s.Directory, member, at))
}

// acknowledged returns a log position at or after every acknowledged change. A revision would not do, because changes of
// leases, users and roles create none.
//
// Without a reachable leader it returns the zero position, because a store's data may then be all that is left of the
// cluster. A caller that requires a leader gets an error instead.
func (s *Server) acknowledged(ctx context.Context) (logid.ID, error) {
	for s.Edge.Led() {
		at, err := s.tryReadIndex(ctx)
		if err == nil {
			return at, nil
		}
		err = clock.Sleep(ctx, readIndexPause)
		if err != nil {
			return logid.ID{}, err
		}
	}
	if rpc.RequiresLeader(ctx) {
		return logid.ID{}, rpctypes.ErrGRPCNoLeader
	}
	return logid.ID{}, nil
}

// tryReadIndex gives up after askMax, so that the caller notices when the leader steps down.
func (s *Server) tryReadIndex(ctx context.Context) (logid.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	at, _, err := s.LeaderIndex.Wait(ctx)
	return at, err
}

// storeError translates the error of a call at one member's store. If that store is down or does not serve, the result
// names it, because the gateway and the rest of the cluster may be healthy.
func (s *Server) storeError(ctx context.Context, member uint64, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) || !cluster.Failed(err) {
		return rpc.ReadError(ctx, err)
	}
	return s.unavailable("stored", member, status.Convert(err).Message())
}

// unavailable returns the error for a call that needs one daemon of a member.
func (s *Server) unavailable(daemon string, member uint64, detail string) error {
	m, _ := s.Directory.View().Member(member)
	name := cmp.Or(m.GetName(), fmt.Sprintf("%x", member))
	return status.Errorf(codes.Unavailable, "quartet: the %s of member %s is unavailable: %s", daemon, name, detail)
}
