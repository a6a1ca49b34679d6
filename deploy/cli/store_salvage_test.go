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
		{Kind: logpb.Command_DELETE_RANGE, Body: encode(&etcdserverpb.DeleteRangeRequest{Key: []byte("\x1b[2J\u202e")})},
		{Kind: logpb.Command_LEASE_GRANT, Body: encode(&etcdserverpb.LeaseGrantRequest{ID: 10, TTL: 60})},
		{Kind: logpb.Command_LEASE_REVOKE, Body: encode(&etcdserverpb.LeaseRevokeRequest{ID: 11})},
		{Kind: logpb.Command_LEASE_EXPIRE, Body: encode(&logpb.LeaseExpire{Leases: []*logpb.LeaseFence{{Id: 12}, {Id: 13}}})},
		{Kind: logpb.Command_LEASE_EXPIRE_V2, Body: encode(&logpb.LeaseExpire{Leases: []*logpb.LeaseFence{{Id: -1}}})},
		{Kind: logpb.Command_TOKEN_KEY_REPLACE, Body: []byte("secret")},
		{Kind: 1000},
	}}))
	const want = `logged put "a\n"
logged delete "b" to "c"
logged change of users, roles or authentication
logged delete "\x1b[2J\u202e"
logged grant of lease 000000000000000a
logged revocation of lease 000000000000000b
logged expiry of lease 000000000000000c
logged expiry of lease 000000000000000d
logged expiry of lease -000000000000001
logged command of unknown kind 1000
`
	if err != nil || out.String() != want {
		t.Errorf("listBatch returned %v and wrote:\n%s", err, &out)
	}
}
