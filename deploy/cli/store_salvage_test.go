package cli

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
)

func TestSalvageListsLoggedWrites(t *testing.T) {
	encode := func(m proto.Message) []byte {
		raw, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	del := &etcdserverpb.RequestOp_RequestDeleteRange{RequestDeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte("b"), RangeEnd: []byte("c")}}
	var out strings.Builder
	err := listBatch(&out, encode(&logpb.Batch{Commands: []*logpb.Command{
		{Kind: logpb.Command_PUT, Body: encode(&etcdserverpb.PutRequest{Key: []byte("a\n"), Value: []byte("secret")})},
		{Kind: logpb.Command_SESSION_CLOSE},
		{Kind: logpb.Command_TXN, Body: encode(&etcdserverpb.TxnRequest{Failure: []*etcdserverpb.RequestOp{{Request: del}}})},
		{Kind: logpb.Command_AUTH},
	}}))
	const want = `logged put "a\n"
logged delete "b" to "c"
logged change of users, roles or authentication
`
	if err != nil || out.String() != want {
		t.Errorf("listBatch returned %v and wrote:\n%s", err, &out)
	}
}
