package maintenance

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// catchUpPause is the interval between two checks of a store that is behind.
const catchUpPause = 10 * time.Millisecond

// catchUp waits, for at most the request timeout, until the member's store has applied every acknowledged change.
// It compares log positions, because changes of leases, users and roles create no revision.
//
// It does not wait for a store that serves no requests. It does not wait without a reachable leader either, because
// the store's data may then be all that is left of the cluster. A caller that requires a leader gets an error instead.
func (s *Server) catchUp(ctx context.Context) error {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	var readIndex logid.ID
	for known := false; s.Edge.Led(); {
		status, err := s.storeStatus(limited)
		if err != nil {
			return rpc.ReadError(ctx, err)
		}
		if status.Filling || status.Fenced != "" {
			if rpc.RequiresLeader(ctx) { // the store might begin to serve, still behind, before the caller's request
				return rpc.ReadError(ctx, errs.ErrNotReady)
			}
			return nil
		}
		if !known {
			readIndex, err = s.tryReadIndex(limited)
			known = err == nil
		}
		if known && members.HasApplied(status, readIndex) {
			return nil
		}
		if err := clock.Sleep(limited, catchUpPause); err != nil {
			return rpc.ReadError(ctx, err)
		}
	}
	if rpc.RequiresLeader(ctx) {
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}

// tryReadIndex gives up after askMax, so that the caller notices when the leader steps down.
func (s *Server) tryReadIndex(ctx context.Context) (logid.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	at, _, err := s.LeaderIndex.Wait(ctx)
	return at, err
}
