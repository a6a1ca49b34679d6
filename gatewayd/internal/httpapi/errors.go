package httpapi

import (
	"encoding/json"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// errorBody has the two fields of etcd 3.7, and then those that clients of etcd 3.4 and 3.5 read.
type errorBody struct {
	Code       int32  `json:"code"`
	Message    string `json:"message"`
	Error      string `json:"error,omitempty"`
	GRPCCode   int32  `json:"grpc_code,omitempty"`
	HTTPCode   int    `json:"http_code,omitempty"`
	HTTPStatus string `json:"http_status,omitempty"`
}

// Marshal implements runtime.Marshaler. It encodes the error of a call or a stream as an errorBody.
func (b bounded) Marshal(v any) ([]byte, error) {
	s, failed := v.(*status.Status)
	if failed {
		return json.Marshal(errorBody{Code: s.Code, Message: s.Message, Error: s.Message})
	}
	chunk, _ := v.(map[string]proto.Message)
	s, failed = chunk["error"].(*status.Status)
	if !failed {
		return b.Marshaler.Marshal(v)
	}
	code := runtime.HTTPStatusFromCode(codes.Code(s.Code))
	body := errorBody{Code: s.Code, Message: s.Message, GRPCCode: s.Code, HTTPCode: code, HTTPStatus: http.StatusText(code)}
	return json.Marshal(map[string]errorBody{"error": body})
}
