package dial

import (
	"fmt"

	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/internal/batchwire"
	"github.com/quartet-kv/quartet/services/internal/buffers"
)

// Codec returns the protobuf codec for both ends of a connection between daemons. Its wire format is that of gRPC's
// default codec, which takes and clears a buffer of 1 MiB for every message above 32 KiB. This codec's buffers fit the message.
//
// The key-values that a store sends belong to the receiver (see package store). The codec therefore releases them at the
// sender, and decodes them into memory that the receiver can release.
func Codec() encoding.CodecV2 { return codec{} }

type codec struct{}

// Name implements encoding.CodecV2.
func (codec) Name() string { return grpcproto.Name }

// Marshal implements encoding.CodecV2.
func (codec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case *storepb.ScanChunk:
		return marshalChunk(m)
	case *storepb.ReadResults:
		defer releaseBodies(m)
		return marshal(m)
	case proto.Message:
		return marshal(m)
	}
	return nil, fmt.Errorf("dial: cannot encode %T: not a protobuf message", v)
}

// marshal encodes any message into one buffer.
func marshal(m proto.Message) (mem.BufferSlice, error) {
	size := proto.Size(m)
	options := proto.MarshalOptions{UseCachedSize: true}
	if mem.IsBelowBufferPoolingThreshold(size) {
		b, err := options.Marshal(m)
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	}
	b := buffers.Pool{}.Get(size)
	_, err := options.MarshalAppend((*b)[:0], m)
	if err != nil {
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(b, buffers.Pool{})}, nil
}

// Unmarshal implements encoding.CodecV2.
func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	switch m := v.(type) {
	case *buspb.Batch:
		return batchwire.Unmarshal(data.Materialize(), m)
	case *storepb.ScanChunk:
		return unmarshalChunk(data, m)
	case proto.Message:
		b := data.MaterializeToBuffer(buffers.Pool{})
		defer b.Free()
		results, ok := m.(*storepb.ReadResults)
		if ok {
			return unmarshalResults(b.ReadOnlyData(), results)
		}
		return proto.Unmarshal(b.ReadOnlyData(), m)
	}
	return fmt.Errorf("dial: cannot decode %T: not a protobuf message", v)
}
