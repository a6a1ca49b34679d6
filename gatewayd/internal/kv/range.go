package kv

import (
	"context"
	"errors"

	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/store"
)

func (s *Server) rangeKeys(ctx context.Context, r *rangeRequest) (*codec.Response, error) {
	if err := kv.CheckRange(&r.Msg); err != nil {
		return nil, err
	}
	ctx, err := s.authorizeRange(ctx, &r.Msg)
	if err != nil {
		return nil, err
	}
	return outrunCompaction(r.Msg.Revision <= 0, func() (*codec.Response, error) { return s.readRange(ctx, r) })
}

// overtakenMax is how often a read of the present begins anew.
const overtakenMax = 3

// outrunCompaction reads again if a compaction has overtaken a read of the present. A store holds
// nothing for its readers, but who names no revision must not be told that it is gone.
func outrunCompaction(present bool, read func() (*codec.Response, error)) (*codec.Response, error) {
	for range overtakenMax + 1 {
		if r, err := read(); !present || !errors.Is(err, rpctypes.ErrGRPCCompacted) {
			return r, err
		}
	}
	return nil, rpctypes.ErrGRPCTimeout
}

func (s *Server) readRange(ctx context.Context, r *rangeRequest) (*codec.Response, error) {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	floor, err := s.floor(limited, r.Msg.Serializable)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	if s.Cache != nil {
		answer, err := s.Cache.Range(limited, &r.Msg, floor)
		if err != nil {
			return nil, err
		}
		if answer != nil {
			return s.bounded(ctx, s.Edge.Answer(answer.Revision, answer.Term, answer.Body))
		}
	}
	result, err := s.Reader.Read(limited, rpc.Read(ctx, storepb.ReadRequest_RANGE, r.Raw), floor)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	if result.Large {
		return s.scan(ctx, r, floor)
	}
	return s.bounded(ctx, s.Edge.Answer(result.Revision, uint64(result.Term), result.Body))
}

// scansMax bounds the large responses that are being put together, since each
// is held whole; others wait their turn.
const scansMax = 16

// scan puts a large response together from chunks, without copying them. It
// may take as long as the client waits.
func (s *Server) scan(ctx context.Context, r *rangeRequest, floor store.Floor) (*codec.Response, error) {
	select {
	case s.scans <- struct{}{}:
		defer func() { <-s.scans }()
	case <-ctx.Done():
		return nil, rpc.ReadError(ctx, ctx.Err())
	}
	parts := make([][]byte, 1, 16) // the first is for the header
	err := s.Reader.Scan(ctx, scanRequest(ctx, r.Raw, floor), func(c *storepb.ScanChunk) error {
		if len(c.Kvs) > 0 {
			parts = append(parts, c.Kvs)
		}
		if c.Last {
			parts[0] = s.Edge.AppendHeader(nil, c.Revision, c.RaftTerm)
			parts = append(parts, appendRangeEnd(nil, c))
		}
		return nil
	})
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	return s.bounded(ctx, &codec.Response{Parts: parts, Spent: true})
}

func scanRequest(ctx context.Context, encoded []byte, floor store.Floor) *storepb.ScanRequest {
	caller := auth.CallerOf(ctx, auth.Anonymous)
	return &storepb.ScanRequest{
		User: caller.User, AuthRevision: caller.Revision,
		MinIndex:    uint64(floor.Index),
		Epoch:       uint64(floor.Epoch),
		MinRevision: floor.Revision,
		Range:       encoded,
	}
}

// Numbers of RangeResponse's fields after the header, which is 1.
const (
	fieldMore  = 3
	fieldCount = 4
)

// appendRangeEnd appends the fields that follow the key-values.
func appendRangeEnd(b []byte, last *storepb.ScanChunk) []byte {
	if last.More {
		b = protowire.AppendVarint(protowire.AppendTag(b, fieldMore, protowire.VarintType), 1)
	}
	if last.Count != 0 {
		b = protowire.AppendVarint(protowire.AppendTag(b, fieldCount, protowire.VarintType), uint64(last.Count))
	}
	return b
}
