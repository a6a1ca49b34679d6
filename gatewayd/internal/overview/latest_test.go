package overview

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// loneStore is a cluster with one member, of which only the store runs.
type loneStore struct {
	Directory
	storepb.StoreClient
	frozen bool
}

var errDown = errors.New("the daemon is down")

func (*loneStore) View() cluster.View {
	return cluster.View{Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1, Log: 1}}}}
}
func (*loneStore) OtherLeaders() []string                                { return nil }
func (*loneStore) Consensus(uint64) (consensuspb.ConsensusClient, error) { return nil, errDown }
func (*loneStore) Lessor(uint64) (leasepb.LessorClient, error)           { return nil, errDown }
func (s *loneStore) Store(uint64) (storepb.StoreClient, error)           { return s, nil }

func (s *loneStore) GetStatus(ctx context.Context, _ *storepb.GetStatusRequest, _ ...grpc.CallOption) (*storepb.Status, error) {
	if s.frozen {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &storepb.Status{}, nil
}

func TestFrozenMemberDoesNotDelayStaleSummary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &loneStore{}
		s, request := &Server{Directory: store, Reach: new(cluster.Reach)}, &gatewaypb.GetRequest{AllowStale: true}
		s.Reports = func(context.Context, bool) (fleet.Reports, error) { return fleet.Reports{}, errDown }
		s.Stalled = func() bool { return false }
		s.Read = func(context.Context, bool) (rpc.Reached, error) { return rpc.Reached{}, errDown }
		s.AwaitLessor = func(context.Context) error { return errDown }
		first, _ := s.Get(t.Context(), request)
		store.frozen = true
		if got, _ := s.Get(t.Context(), request); got != first {
			t.Errorf("got %v, want the previous summary", got)
		}
		time.Sleep(askMax)
		got, _ := s.Get(t.Context(), request)
		if m := got.Members[0]; m.Trouble != "not responding" || m.LastSeen != first.Collected || m.LastSeen == got.Collected {
			t.Errorf("got %v, want a member that was last seen at %d", got, first.Collected)
		}
		time.Sleep(askMax) // lets the background refresh end
	})
}
