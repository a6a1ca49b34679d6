package flow

import (
	"context"
	"reflect"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// compressedStream returns the connection and the stream of a call whose responses gRPC compresses, or else nil.
// gRPC frees the buffers of such a response when it has queued a compressed copy, so only the frames show when the
// copy is sent.
func compressedStream(ctx context.Context) (*http2Conn, uint32) {
	s, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ SendCompress() string })
	if !ok || s.SendCompress() == "" || s.SendCompress() == encoding.Identity {
		return nil, 0
	}
	conn, ok := listener.Find[*http2Conn](listener.ConnOf(ctx).NetConn())
	id := reflect.Indirect(reflect.ValueOf(s)).FieldByName("id") // gRPC has no accessor
	if !ok || !id.CanUint() {
		return nil, 0
	}
	return conn, uint32(id.Uint())
}
