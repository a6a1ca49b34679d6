package lease_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// laggingStore applies the committed entries only when a read waits for them. These entries revoke the gateway's
// lease 9, which the lessor still lists, and grant the gateway's lease 3, which the lessor already lists.
type laggingStore struct {
	circle
	current bool
}

func (s *laggingStore) Read(ctx context.Context, r *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	s.current = s.current || floor.Index != 0
	return s.circle.Read(ctx, r, floor)
}

func (s *laggingStore) gatewayLeases(_ context.Context, at logid.ID) ([]int64, error) {
	if s.current && !at.IsZero() {
		return []int64{3}, nil
	}
	return []int64{9}, nil
}

func TestListHidesGatewaysThatRegisterOrLeave(t *testing.T) {
	members, backend := newMembers(1), &laggingStore{}
	defer members.stop()
	members.lessors[0].set(true)
	server := lease.New(lease.Deps{
		Edge:  rpc.New(rpc.Config{Directory: members, RequestTimeout: time.Minute, Metrics: rpc.NewMetrics(nil, false)}),
		Index: backend, Reader: backend, Internal: backend.gatewayLeases, Quorum: rpc.NewQuorum(members, time.Second, time.Minute),
		Renewer:   lease.NewRenewer(members, time.Minute, slog.New(slog.DiscardHandler)),
		Authorize: func(context.Context, int64, bool) error { return nil },
	}, time.Second)
	list, err := server.LeaseLeases(t.Context(), &pb.LeaseLeasesRequest{})
	if err != nil || len(list.Leases) != 1 || list.Leases[0].ID != -5 {
		t.Errorf("the list is %v, %v; want only the client's lease -5", list.GetLeases(), err)
	}
}
