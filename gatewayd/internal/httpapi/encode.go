package httpapi

import (
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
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
	size := proto.Size(response)/5*7 + countKeys(response)*keyValueBytes // base64 adds a third
	return p.MarshalAppend(make([]byte, 0, size), response)
}

// keyValueBytes covers the names and the numbers of a key-value in JSON.
const keyValueBytes = 100

// countKeys returns the number of key-values in the lists of a response.
func countKeys(response proto.Message) (n int) {
	switch r := response.(type) {
	case *etcdserverpb.RangeResponse:
		return len(r.GetKvs())
	case *etcdserverpb.DeleteRangeResponse:
		return len(r.GetPrevKvs())
	case *etcdserverpb.TxnResponse:
		for _, op := range r.GetResponses() {
			n += countKeys(op.GetResponseRange()) + countKeys(op.GetResponseDeleteRange()) + countKeys(op.GetResponseTxn())
		}
	}
	return n
}
