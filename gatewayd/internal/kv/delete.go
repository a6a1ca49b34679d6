package kv

import (
	"context"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/proto/logpb"
)

func (s *Server) deleteRange(ctx context.Context, r *deleteRequest) (*codec.Response, error) {
	if err := checkDelete(&r.Msg); err != nil {
		return nil, err
	}
	return s.asCaller(ctx, func(ctx context.Context) (*codec.Response, error) {
		return s.propose(ctx, logpb.Command_DELETE_RANGE, r.Raw)
	})
}
