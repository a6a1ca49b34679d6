package kv_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func TestCompactorTxnIsProposedOnlyIfAllMembersSupportIt(t *testing.T) {
	g := start(t, time.Minute)
	g.propose = func(_ context.Context, kind logpb.Command_Kind, _ []byte) (*storepb.Outcome, error) {
		if kind == logpb.Command_COMPACTOR_TXN {
			return &storepb.Outcome{Revision: 5}, nil
		}
		return &storepb.Outcome{Revision: 4}, rpctypes.ErrGRPCNoSpace
	}
	client := g.client(t)
	for _, c := range []struct {
		key       string
		protocols []uint32
		want      error
	}{
		{"compact_rev_key", []uint32{2, 3, 2}, nil},
		{"compact_rev_key", []uint32{2, 1, 2}, rpctypes.ErrNoSpace},
		{"compact_rev_key", []uint32{2, 0}, rpctypes.ErrNoSpace},
		{"compact_rev_key", nil, rpctypes.ErrNoSpace},
		{"other", []uint32{2}, rpctypes.ErrNoSpace},
	} {
		var view cluster.View
		for _, protocol := range c.protocols {
			view.Members = append(view.Members, cluster.Member{Member: &consensuspb.Member{Protocol: protocol}})
		}
		g.members.Store(&view)
		_, err := client.Txn(t.Context()).If(clientv3.Compare(clientv3.Version(c.key), "=", 0)).
			Then(clientv3.OpPut(c.key, "4")).Else(clientv3.OpGet(c.key)).Commit()
		if !errors.Is(err, c.want) {
			t.Errorf("key %s with protocols %v: got %v, want %v", c.key, c.protocols, err, c.want)
		}
	}
}
