package lease_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// guarded returns a service with a primary lessor and a permission check.
func guarded(t *testing.T, permits func(id int64, write bool) bool) (*lease.Server, *members) {
	m := newMembers(1)
	backend := &circle{}
	t.Cleanup(m.stop)
	m.lessors[0].set(true)
	renewer := lease.NewRenewer(m, time.Minute, slog.New(slog.DiscardHandler))
	var running sync.WaitGroup
	running.Go(func() { _ = renewer.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return lease.New(lease.Deps{
		Edge:  rpc.New(rpc.Config{Directory: m, RequestTimeout: time.Minute, Metrics: rpc.NewMetrics(nil, false)}),
		Index: backend, Reader: backend, Session: onlyAlice{}, Renewer: renewer, Quorum: rpc.NewQuorum(m, time.Second, time.Minute),
		Internal: func(context.Context, logid.ID) ([]int64, error) { return nil, nil },
		Authorize: func(_ context.Context, id int64, write bool) error {
			if permits(id, write) {
				return nil
			}
			return rpctypes.ErrGRPCPermissionDenied
		},
	}, time.Second), m
}

// onlyAlice refuses the commands of any other caller.
type onlyAlice struct{}

func (onlyAlice) Propose(ctx context.Context, _ logpb.Command_Kind, _ []byte) (*storepb.Outcome, error) {
	if auth.CallerOf(ctx, auth.Anonymous).User != "alice" {
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	return &storepb.Outcome{}, nil
}

func TestRevokeIsProposedAsItsCaller(t *testing.T) {
	server, _ := guarded(t, nil)
	_, err := server.LeaseRevoke(auth.WithCaller(t.Context(), auth.Caller{User: "alice", Revision: 5}), &pb.LeaseRevokeRequest{ID: 1})
	if err != nil {
		t.Error(err)
	}
}

// keepAlives is a stream that requests some leases and then ends.
type keepAlives struct {
	grpc.ServerStream
	ctx context.Context
	ids []int64
}

func (k *keepAlives) Context() context.Context              { return k.ctx }
func (k *keepAlives) Send(*pb.LeaseKeepAliveResponse) error { return nil }
func (k *keepAlives) SendMsg(any) error                     { return nil }

func (k *keepAlives) Recv() (*pb.LeaseKeepAliveRequest, error) {
	if len(k.ids) == 0 {
		return nil, io.EOF
	}
	r := &pb.LeaseKeepAliveRequest{ID: k.ids[0]}
	k.ids = k.ids[1:]
	return r, nil
}

func TestEveryKeepAliveNeedsThePermissionToWrite(t *testing.T) {
	for _, md := range []metadata.MD{nil, metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)} {
		for _, ids := range [][]int64{{2}, {1, 2}, {1, 1, 2}, {1, 1, 1, 1}} {
			checks := 0
			server, m := guarded(t, func(id int64, write bool) bool {
				checks++
				return !write || (id != 2 && checks < 4) // the permission for lease 1 is revoked during the stream
			})
			err := server.LeaseKeepAlive(&keepAlives{ctx: metadata.NewIncomingContext(t.Context(), md), ids: ids})
			primary := m.lessors[0]
			primary.mu.Lock()
			renewed := slices.Concat(primary.batches...)
			primary.mu.Unlock()
			if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) || slices.Contains(renewed, 2) {
				t.Errorf("%v with %v has renewed %v; %v", ids, md, renewed, err)
			}
		}
	}
}

func TestKeysOfALeaseAreCheckedBeforeAndAfterTheirRead(t *testing.T) {
	for refusedCheck := 1; refusedCheck <= 2; refusedCheck++ {
		checks := 0
		server, _ := guarded(t, func(id int64, write bool) bool {
			checks++
			return write || id != 1 || checks != refusedCheck
		})
		_, ttlErr := server.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: 1})
		_, keysErr := server.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})
		if ttlErr != nil || !errors.Is(keysErr, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("check %d refuses: %v without keys, and %v with keys", refusedCheck, ttlErr, keysErr)
		}
	}
}

// manyLeases lists the leases 0 to 599, which are more than the service checks at a time.
type manyLeases struct {
	*members
	leasepb.LessorClient
}

func (m manyLeases) Lessor(uint64) (leasepb.LessorClient, error) { return m, nil }

func (manyLeases) List(context.Context, *leasepb.ListRequest, ...grpc.CallOption) (*leasepb.ListResponse, error) {
	list := &leasepb.ListResponse{}
	for id := range int64(600) {
		list.Ids = append(list.Ids, id)
	}
	return list, nil
}

func TestListNeedsThePermissionToReadEveryLease(t *testing.T) {
	for _, foreign := range []int64{0, 301, 599} {
		server, m := guarded(t, func(id int64, write bool) bool { return write || id != foreign })
		server.Renewer = lease.NewRenewer(manyLeases{members: m}, time.Minute, slog.New(slog.DiscardHandler))
		_, err := server.LeaseLeases(t.Context(), &pb.LeaseLeasesRequest{})
		if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("without the permission for lease %d: %v", foreign, err)
		}
	}
}
