package httpapi

import (
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/proto"
)

// presized is a Marshaler that encodes a response into a buffer of its expected size. JSONPb grows its buffer in small steps
// and then copies it. A few large lists at a time would leave more garbage than a process near its memory limit can collect.
// The messages of streams are left to JSONPb.
type presized struct{ runtime.JSONPb }

// Marshal implements runtime.Marshaler.
func (p *presized) Marshal(v any) ([]byte, error) {
	response, ok := v.(proto.Message)
	if !ok { // grpc-gateway wraps each message of a stream in a map
		return p.JSONPb.Marshal(v)
	}
	// Base64 adds a third, and the rest is for the names of the fields. The buffer still grows for values below about 1 KB.
	return p.MarshalAppend(make([]byte, 0, proto.Size(response)/5*7), response)
}
