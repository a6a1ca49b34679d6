package kv

import (
	"context"
	"errors"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/admission"
	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
)

func (s *Server) rangeKeys(ctx context.Context, r *rangeRequest) (*codec.Response, error) {
	if err := kv.CheckRange(&r.Msg); err != nil {
		return nil, err
	}
	if !r.Msg.Serializable {
		return s.asCaller(ctx, func(ctx context.Context) (*codec.Response, error) { return s.serveRange(ctx, r) })
	}
	ctx, err := s.authorizeRange(ctx, &r.Msg)
	if err != nil {
		return nil, err
	}
	return s.serveRange(ctx, r)
}

// serveRange serves a valid range to the caller of ctx.
func (s *Server) serveRange(ctx context.Context, r *rangeRequest) (*codec.Response, error) {
	return s.respond(ctx, func(claim *flow.Claim) (*codec.Response, error) {
		return outrunCompaction(r.Msg.Revision <= 0, func() (*codec.Response, error) { return s.readRange(ctx, r, claim) })
	})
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

// readRange serves a range from the cache or from a store. A read of several keys first waits for its turn.
func (s *Server) readRange(ctx context.Context, r *rangeRequest, claim *flow.Claim) (*codec.Response, error) {
	floor, err := s.limitedFloor(ctx, r.Msg.Serializable)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	var ticket *admission.Ticket
	if len(r.Msg.RangeEnd) > 0 {
		ticket, err = s.admit(ctx, s.queues.ranges, 1, readDelayMax)
		if err != nil {
			return nil, rpc.ReadError(ctx, err)
		}
	}
	defer ticket.Release()
	cached, err := s.Cache.Range(ctx, &r.Msg, floor, cachedBytesMax)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	if cached == nil {
		result, err := s.readStore(ctx, storepb.ReadRequest_RANGE, r.Raw, floor)
		if err != nil {
			return nil, rpc.ReadError(ctx, err)
		}
		if !result.Large {
			s.Cache.MissedRead(&r.Msg, floor, result.ReadResult)
			return s.answerRange(result.Revision, uint64(result.Term), result.Body), nil
		}
	} else if !cached.Ranges[0].Large {
		return s.answerRange(cached.Revision, cached.Term, store.EncodeRange(cached.Ranges[0])), nil
	}
	ticket.Release()
	return s.scan(ctx, r, floor, claim, cached != nil)
}

// answerRange returns a response that owns body, so gRPC releases body after the send.
func (s *Server) answerRange(revision int64, term uint64, body []byte) *codec.Response {
	r := s.Edge.Answer(revision, term, body)
	r.Spent = len(r.Parts) > 1 // a short body has been copied behind the header
	return r
}

// scan serves a large range from the cache or from a store. The request timeout does not apply. scan returns the error of
// claim as soon as that cannot grow with the response.
func (s *Server) scan(ctx context.Context, r *rangeRequest, floor store.Floor, claim *flow.Claim, inCache bool) (*codec.Response, error) {
	ticket, err := s.admit(ctx, s.queues.scans, 1, readDelayMax)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	defer ticket.Release()
	var cached *cache.Answer
	if inCache {
		cached, err = s.Cache.Range(ctx, &r.Msg, floor, 0)
	}
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	if cached == nil {
		return s.join(ctx, floor, scanRequest(ctx, r.Raw, floor), claim, s.chargeMiss(&r.Msg))
	}
	err = claim.Grow(int64(cached.Size()), int64(cached.Keys()))
	if err != nil {
		return nil, err
	}
	return s.answerRange(cached.Revision, cached.Term, store.EncodeRange(cached.Ranges[0])), nil
}

// join makes a response of the chunks of a scan without copying them. It returns the error of claim as soon as that cannot
// grow with the response.
func (s *Server) join(ctx context.Context, floor store.Floor, req *storepb.ScanRequest, claim *flow.Claim,
	charge func(*storepb.ScanChunk),
) (*codec.Response, error) {
	var bytes, keys int64
	parts := make([][]byte, 1, 16) // the first is for the header
	err := s.scanChunks(ctx, floor, req, charge, func(c *storepb.ScanChunk) error {
		if len(c.Kvs) > 0 {
			parts = append(parts, c.Kvs)
		}
		if c.Last {
			parts[0] = s.Edge.AppendHeader(nil, c.Revision, c.RaftTerm)
			parts = append(parts, appendRangeEnd(nil, c))
		}
		bytes += int64(len(c.Kvs))
		keys += int64(c.Keys)
		return claim.Grow(bytes, keys)
	})
	if errors.Is(err, flow.ErrNoRoom) {
		return nil, err
	}
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	return &codec.Response{Parts: parts, Spent: true}, nil
}

// scanChunks passes the chunks of a scan to charge and to each. floor is the floor of req. The store may take as long as the
// client waits. The scan times out after a request timeout in which no chunk has arrived and no store could serve it.
func (s *Server) scanChunks(ctx context.Context, floor store.Floor, req *storepb.ScanRequest, charge func(*storepb.ScanChunk),
	each func(*storepb.ScanChunk) error,
) error {
	var steps atomic.Int64 // odd while each runs
	var seen int64
	ctx, cancel := s.Edge.WhileProgressing(ctx, floor, func() bool {
		last := seen
		seen = steps.Load()
		return seen != last || seen%2 == 1
	})
	defer cancel()
	return s.Reader.Scan(ctx, req, func(chunk *storepb.ScanChunk) error {
		steps.Add(1)
		defer steps.Add(1)
		charge(chunk)
		return each(chunk)
	})
}

func scanRequest(ctx context.Context, encoded []byte, floor store.Floor) *storepb.ScanRequest {
	caller := auth.CallerOf(ctx, auth.Anonymous)
	return &storepb.ScanRequest{
		User: caller.User, AuthRevision: caller.Revision,
		MinIndex:      uint64(floor.Index),
		MinTerm:       uint64(floor.Term),
		MinLeadership: floor.Leadership,
		Epoch:         uint64(floor.Epoch),
		MinRevision:   floor.Revision,
		Range:         encoded,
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
		b = kv.AppendInt(b, fieldMore, 1)
	}
	return kv.AppendInt(b, fieldCount, last.Count)
}
