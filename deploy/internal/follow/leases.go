package follow

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Lease is a lease with the TTL that it was granted, in seconds.
type Lease struct{ ID, TTL int64 }

// Leases returns the IDs of all leases in ascending order. The endpoint "" selects any healthy
// endpoint. The list includes leases that have expired but are not revoked yet.
func (s *Source) Leases(ctx context.Context, endpoint string) (ids []int64, err error) {
	list := func(m *member) (err error) {
		ids, err = m.listLeases(ctx)
		return err
	}
	if endpoint == "" {
		err = s.call(ctx, list)
		return ids, err
	}
	m, err := s.dial(ctx, endpoint)
	if err == nil {
		defer m.close()
		err = list(m)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", endpoint, err)
	}
	return ids, nil
}

func (m *member) listLeases(ctx context.Context) ([]int64, error) {
	// etcd lists its local state, so the member has to catch up first.
	if _, err := m.header(ctx); err != nil {
		return nil, err
	}
	response, err := unary(ctx, m.limits.bulk, pb.NewLeaseClient(m.conn).LeaseLeases, &pb.LeaseLeasesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list the leases: %w", err)
	}
	ids := make([]int64, len(response.Leases))
	for i, lease := range response.Leases {
		ids[i] = lease.GetID()
	}
	slices.Sort(ids)
	return ids, nil
}

// lookUp returns those of the leases that exist, in the order of ids.
func (m *member) lookUp(ctx context.Context, ids []int64) ([]Lease, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	leases := make([]Lease, len(ids))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(len(ids), lookupsMax) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(ids)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				response, err := unary(ctx, m.limits.call, pb.NewLeaseClient(m.conn).LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: ids[i]})
				if err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
					fail(fmt.Errorf("look up lease %x: %w", ids[i], err))
				}
				leases[i] = Lease{ID: ids[i], TTL: response.GetGrantedTTL()}
			}
		})
	}
	workers.Wait()
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	// The remaining TTL cannot show whether a lease exists: etcd reports -1 for a missing lease, and
	// also for a lease that expired a second ago.
	return slices.DeleteFunc(leases, func(lease Lease) bool { return lease.TTL <= 0 }), nil
}

// sweep is the difference between the source's leases and those that the caller holds.
type sweep struct {
	found []Lease
	// ended has leases that ended at or before revision.
	ended    []int64
	revision int64
	err      error
}

// sweep compares the source's leases with held, which it sorts.
func (m *member) sweep(ctx context.Context, held []int64) sweep {
	listed, err := m.listLeases(ctx)
	if err != nil {
		return sweep{err: err}
	}
	slices.Sort(held)
	found, err := m.lookUp(ctx, without(listed, held))
	if err != nil {
		return sweep{err: err}
	}
	// A proxy may have sent the list to a member that lags. The leader answers the lookups.
	missing := without(held, listed)
	alive, err := m.lookUp(ctx, missing)
	if err != nil {
		return sweep{err: err}
	}
	aliveIDs := make([]int64, len(alive))
	for i, lease := range alive {
		aliveIDs[i] = lease.ID
	}
	header, err := m.header(ctx)
	return sweep{found: found, ended: without(missing, aliveIDs), revision: header.GetRevision(), err: err}
}

// without returns the IDs that are not in sorted.
func without(ids, sorted []int64) (rest []int64) {
	for _, id := range ids {
		if _, ok := slices.BinarySearch(sorted, id); !ok {
			rest = append(rest, id)
		}
	}
	return rest
}
