package request

import (
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestPollNeedsBothTheMarkAndTheForm(t *testing.T) {
	first := []byte{0}
	for request, hasForm := range map[proto.Message]bool{
		&pb.RangeRequest{Key: first, CountOnly: true}:                  true,
		&pb.LeaseLeasesRequest{}:                                       true,
		&pb.StatusRequest{}:                                            true,
		&pb.AuthStatusRequest{}:                                        true,
		&pb.RangeRequest{Key: first}:                                   false,
		&pb.RangeRequest{Key: first, RangeEnd: first, CountOnly: true}: false,
		&pb.RangeRequest{Key: []byte("k"), CountOnly: true}:            false,
		&pb.PutRequest{Key: first}:                                     false,
		&pb.TxnRequest{}:                                               false,
	} {
		for key, marked := range map[string]bool{pollKey: true, "other": false} {
			_, r := Begin(metadata.NewIncomingContext(t.Context(), metadata.Pairs(key, "true")), "", "")
			r.Request = request
			if r.IsPoll() != (hasForm && marked) {
				t.Errorf("%T{%v} with the metadata %s: IsPoll is %t", request, request, key, r.IsPoll())
			}
		}
	}
}
