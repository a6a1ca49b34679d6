package kv

import (
	"context"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
)

// compact is checked by the store alone. A physical one waits, as long as the
// client does, until the space can be reclaimed.
func (s *Server) compact(ctx context.Context, r *compactRequest) (*codec.Response, error) {
	resp, err := s.propose(ctx, logpb.Command_COMPACT, r.Raw)
	if err == nil && s.Cache != nil {
		s.Cache.Compacted(r.Msg.Revision)
	}
	if err == nil && s.Compacted != nil {
		_ = s.Compacted(ctx, r.Msg.Revision) // the client has left, or the gateway stops
	}
	if err != nil || !r.Msg.Physical {
		return resp, err
	}
	if err := s.WaitCompacted(ctx, r.Msg.Revision); err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	return resp, nil
}
