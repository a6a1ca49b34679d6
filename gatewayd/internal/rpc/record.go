package rpc

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
)

func beginRecord(ctx context.Context, method string) (context.Context, *request.Record) {
	return request.Begin(ctx, method, listener.ClientAddress(ctx))
}

// recordRequest adds a message, as gRPC passes it, to a Record.
func recordRequest(r *request.Record, req any) {
	switch m := req.(type) {
	case codec.Decoded:
		r.Request, r.RequestBytes = m.Decoded()
	case proto.Message:
		r.Request, r.RequestBytes = m, proto.Size(m)
	}
}

// recordResponse is recordRequest for a response.
func recordResponse(r *request.Record, resp any) {
	switch m := resp.(type) {
	case *codec.Response:
		r.Encoded = m.Parts
		for _, part := range m.Parts {
			r.ResponseBytes += len(part)
		}
	case proto.Message:
		r.Response, r.ResponseBytes = m, proto.Size(m)
	}
}

// endRecord passes a Record to the observers. The context may outlive the RPC, so the Record then releases the response.
func (e *Edge) endRecord(r *request.Record, err error) {
	r.Lap(request.Serve)
	r.Err = err
	for _, observe := range e.Observers {
		observe(r)
	}
	r.Response, r.Encoded = nil, nil
}

// recordedStream fills the Record of a streamed range.
type recordedStream struct {
	grpc.ServerStream
	record *request.Record
}

func (s recordedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		recordRequest(s.record, m)
	}
	return err
}

func (s recordedStream) SendMsg(m any) error {
	recordResponse(s.record, m)
	s.record.Encoded = nil
	s.record.Lap(request.Serve)
	defer s.record.Lap(request.Send)
	return s.ServerStream.SendMsg(m)
}
