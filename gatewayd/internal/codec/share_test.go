package codec

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func putOp(fill byte, size int) *pb.RequestOp {
	put := &pb.PutRequest{Key: []byte("k"), Value: bytes.Repeat([]byte{fill}, size)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func encode(t *testing.T, m proto.Message) []byte {
	raw, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func TestLargeRequestHoldsItsValuesOnce(t *testing.T) {
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{putOp('c', SharedBytesMin)}}}}
	sent := &pb.TxnRequest{Success: []*pb.RequestOp{putOp('a', 1), putOp('b', 1000), nested}}
	var r Request[pb.TxnRequest, *pb.TxnRequest]
	err := r.receive(encode(t, sent))
	if err != nil || !proto.Equal(&r.Msg, sent) {
		t.Fatalf("the decoded request differs: %v", err)
	}
	clear(r.Raw)
	for _, op := range []*pb.RequestOp{r.Msg.Success[1], r.Msg.Success[2].GetRequestTxn().Failure[0]} {
		value := op.GetRequestPut().Value
		if value[0] != 0 {
			t.Errorf("the value of %d bytes is a copy", len(value))
		}
	}
}

func TestLastOccurrenceOfAFieldWins(t *testing.T) {
	last := putOp('b', 1).GetRequestPut()
	var r Request[pb.PutRequest, *pb.PutRequest]
	err := r.receive(slices.Concat(encode(t, putOp('a', SharedBytesMin).GetRequestPut()), encode(t, last)))
	if err != nil || !proto.Equal(&r.Msg, last) {
		t.Errorf("the value has %d bytes: %v", len(r.Msg.Value), err)
	}
}
