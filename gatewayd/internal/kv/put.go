package kv

import (
	"context"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/proto/logpb"
)

// put validates a put, and proposes it in the name of its caller.
func (s *Server) put(ctx context.Context, r *putRequest) (*codec.Response, error) {
	if err := checkPut(&r.Msg); err != nil {
		return nil, err
	}
	return s.asCaller(ctx, func(ctx context.Context) (*codec.Response, error) {
		return s.proposePut(ctx, logpb.Command_PUT, r.Raw)
	})
}
