package commands

import (
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

func TestEveryKindHasARow(t *testing.T) {
	for number, name := range logpb.Command_Kind_name {
		r := rowOf(logpb.Command_Kind(number))
		if r.protocol == 0 || r.protocol > version.Protocol() || r.describe == nil {
			t.Errorf("%s has no complete row in table, or needs a protocol that this build does not support", name)
		}
	}
}

func TestUnknownKindHasNoProperties(t *testing.T) {
	for _, kind := range []logpb.Command_Kind{-1, logpb.Command_Kind(len(table))} {
		delayed, limited := Quota(kind, nil)
		if Protocol(kind) != 0 || StoreMayPropose(kind) || delayed || limited {
			t.Errorf("kind %d has a property", kind)
		}
	}
}

// Stores of different releases must agree on these numbers.
func TestReleasedKindsKeepTheirProtocol(t *testing.T) {
	for kind, want := range []uint32{1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 3, 3, 4, 5} {
		if got := Protocol(logpb.Command_Kind(kind)); got != want {
			t.Errorf("%v has protocol %d, want %d", logpb.Command_Kind(kind), got, want)
		}
	}
}

func TestQuotaLimitsOnlyCommandsThatAddData(t *testing.T) {
	put := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: &etcdserverpb.PutRequest{Key: []byte("a")}}}
	txnWithPut, err := proto.Marshal(&etcdserverpb.TxnRequest{Failure: []*etcdserverpb.RequestOp{put}})
	if err != nil {
		t.Fatal(err)
	}
	for body, wantLimited := range map[string][]string{
		string(txnWithPut): {"PUT", "LEASE_GRANT", "TXN", "TXN_V2", "TXN_V3", "INITIAL_TXN"},
		"":                 {"PUT", "LEASE_GRANT"},
		"\xff":             {"PUT", "LEASE_GRANT"},
	} {
		for number, name := range logpb.Command_Kind_name {
			delayed, limited := Quota(logpb.Command_Kind(number), []byte(body))
			if delayed != slices.Contains([]string{"PUT", "TXN", "TXN_V2", "TXN_V3"}, name) || limited != slices.Contains(wantLimited, name) {
				t.Errorf("%s with the body %q: delayed %t, limited %t", name, body, delayed, limited)
			}
		}
	}
}

func TestMalformedBodyIsNotDescribed(t *testing.T) {
	lines, err := Describe(logpb.Command_LEASE_REVOKE, []byte{0xff})
	if err == nil || lines != nil {
		t.Errorf("got %q, %v", lines, err)
	}
}
