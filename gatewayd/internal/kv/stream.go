package kv

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

// streamFirstKeys is etcd's bound on the first chunk, so that a client soon has
// something to do.
const streamFirstKeys = 10

// rangeStream forwards a scan's chunks. Header, more and count are on the last
// one only; the response's revision is that of the scan's begin.
func (s *Server) rangeStream(r *rangeRequest, stream grpc.ServerStream) error {
	if err := checkRangeStream(&r.Msg); err != nil {
		return err
	}
	ctx, err := s.authorizeRange(stream.Context(), &r.Msg)
	if err != nil {
		return err
	}
	floor, err := s.limitedFloor(ctx, r.Msg.Serializable)
	if err != nil {
		return rpc.ReadError(ctx, err)
	}
	call := &rangeCall{r, cacheUse{s.Cache}}
	if r.Msg.CountOnly {
		large, err := s.streamCount(ctx, call, stream, floor)
		if !large {
			return err
		}
	}
	return rpc.ReadError(ctx, s.streamChunks(ctx, call, stream, floor))
}

// streamChunks is admitted once for each chunk, so that a client that stops reading delays only its own connection.
func (s *Server) streamChunks(ctx context.Context, r *rangeCall, stream grpc.ServerStream, floor store.Floor) error {
	open, err := s.admit(ctx, s.queues.streams, 1, readDelayMax)
	if err != nil {
		return err
	}
	defer open.Release()
	ticket, err := s.admit(ctx, s.queues.scans, 1, readDelayMax)
	if err != nil {
		return err
	}
	defer func() { ticket.Release() }()
	req := scanRequest(ctx, r.Raw, floor)
	req.FirstKeys = streamFirstKeys
	req.ChunkBytes = uint32(s.config.RequestBytesMax)
	return s.scanChunks(ctx, r, floor, req, func(c *storepb.ScanChunk) error {
		if len(c.Kvs) == 0 && !c.Last {
			return nil
		}
		var head, tail []byte
		if c.Last {
			head, tail = s.Edge.AppendHeader(nil, c.Revision, c.RaftTerm), appendRangeEnd(nil, c)
		}
		resp := streamResponse(head, c.Kvs, tail)
		resp.Spent = true
		ticket.Release()
		s.Unsent.AttachChunk(ctx, resp)
		if err := stream.SendMsg(resp); err != nil || c.Last {
			return err
		}
		ticket, err = s.admit(ctx, s.queues.scans, 1, readDelayMax)
		return err
	})
}

// limitedFloor determines the floor of a read within the request timeout.
func (s *Server) limitedFloor(ctx context.Context, serializable bool) (store.Floor, error) {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	return s.floor(limited, serializable)
}

// streamCount sends the count in one message. It returns true instead if the count needs a scan.
func (s *Server) streamCount(ctx context.Context, r *rangeCall, stream grpc.ServerStream, floor store.Floor) (large bool, err error) {
	ticket, limited, cancel, err := s.admitRange(ctx)
	if err != nil {
		return false, err
	}
	defer cancel()
	result, err := s.readSmall(limited, r, floor)
	ticket.Release()
	if err != nil || result.large {
		return err == nil, rpc.ReadError(ctx, err)
	}
	head := s.Edge.AppendHeader(nil, result.revision, result.term)
	return false, stream.SendMsg(streamResponse(head, result.body, nil))
}

// streamResponse wraps the parts of a RangeResponse into a RangeStreamResponse,
// whose only field it is.
func streamResponse(head, kvs, tail []byte) *codec.Response {
	b := make([]byte, 0, 2*protowire.SizeVarint(1<<32)+len(head))
	b = protowire.AppendTag(b, 1, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(len(head)+len(kvs)+len(tail)))
	return &codec.Response{Parts: [][]byte{append(b, head...), kvs, tail}}
}
