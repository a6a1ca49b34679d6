package members

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// twoStores has the members 1 and 2. Each store has applied the index that equals its member's ID.
type twoStores struct{ Directory }

func (twoStores) View() cluster.View {
	return cluster.View{Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1}}, {Member: &consensuspb.Member{Id: 2}}}}
}

func (twoStores) Changed() <-chan struct{}      { return nil }
func (twoStores) Penalties() *cluster.Penalties { return new(cluster.Penalties) }

func (twoStores) Store(member uint64) (storepb.StoreClient, error) {
	return storeOf{member: member}, nil
}

type storeOf struct {
	storepb.StoreClient
	member uint64
}

func (s storeOf) GetStatus(context.Context, *storepb.GetStatusRequest, ...grpc.CallOption) (*storepb.Status, error) {
	return &storepb.Status{MemberId: s.member, Applied: &logpb.LogID{Epoch: 1, Index: s.member}}, nil
}

func TestStoreStatusAtSkipsStoresThatAreBehind(t *testing.T) {
	for index, want := range map[logid.Index]uint64{1: 1, 2: 2, 3: 0} {
		status, err := StoreStatusAt(t.Context(), twoStores{}, 1, logid.ID{Epoch: 1, Index: index})
		if status.GetMemberId() != want || (err != nil) != (want == 0) {
			t.Errorf("index %d: got member %d, %v; want member %d", index, status.GetMemberId(), err, want)
		}
	}
}
