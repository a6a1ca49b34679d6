package kv

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// compact proposes a compaction, which only the store validates. A physical compaction then waits until a store can
// reclaim the space. Like a read, it times out only if no store can reach its log entry.
func (s *Server) compact(ctx context.Context, r *compactRequest) (*codec.Response, error) {
	if s.tooLarge(r.Raw) {
		return nil, rpctypes.ErrGRPCRequestTooLarge
	}
	outcome, err := s.commit(ctx, logpb.Command_COMPACT, r.Raw)
	if err != nil {
		s.Edge.Floor.Raise(outcome.GetRevision(), 0) // a refusal also shows how far the store is
		return nil, rpc.WriteError(err)
	}
	resp := s.Edge.Answer(outcome.Revision, 0, outcome.Body)
	if s.Cache != nil {
		s.Cache.Compacted(r.Msg.Revision)
	}
	if s.Compacted != nil {
		_ = s.Compacted(ctx, r.Msg.Revision) // the client has left, or the gateway stops
	}
	if !r.Msg.Physical {
		return resp, nil
	}
	// A compaction creates no revision, so only the index shows whether a store has applied it.
	watched, cancel := s.Edge.WhileServable(ctx, store.Floor{Epoch: s.Edge.Epoch(), Index: logid.Index(outcome.Index)})
	defer cancel()
	err = s.WaitCompacted(watched, r.Msg.Revision)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	return resp, nil
}
