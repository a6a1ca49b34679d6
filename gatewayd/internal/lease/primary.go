package lease

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Directory says who the members are and reaches their lessors.
type Directory interface {
	cluster.Servers
	Lessor(member uint64) (leasepb.LessorClient, error)
}

// atPrimary makes a call to the primary lessor. It keeps asking while any lessor runs, because one is about to claim the
// role. overdue is that of cluster.Request.
func atPrimary[T any](ctx context.Context, r *Renewer, overdue uint64, call func(context.Context, leasepb.LessorClient) (T, error)) (T, error) {
	type answer struct {
		member uint64
		value  T
	}
	for ; ; overdue = 0 {
		var running atomic.Bool
		request := cluster.Request{To: cluster.Leased, Prefer: r.primary.Load(), Overdue: overdue}
		got, err := cluster.Ask(ctx, r.directory, request, func(ctx context.Context, member uint64) (answer, error) {
			client, err := r.directory.Lessor(member)
			if err != nil {
				return answer{}, err
			}
			value, err := call(ctx, client)
			if errors.Is(err, errs.ErrNotPrimary) {
				running.Store(true)
			}
			return answer{member, value}, err
		})
		switch {
		case err == nil:
			r.primary.Store(got.member)
		case ctx.Err() != nil:
			err = ctx.Err()
		case running.Load():
			err = clock.Sleep(ctx, cluster.RetryPause)
			if err == nil {
				continue
			}
		case cluster.Failed(err):
			err = errNoLessor
		}
		return got.value, err
	}
}

// errOvertaken ends a keep-alive stream on which a request is overdue, when a later request has had an answer.
var errOvertaken = errors.New("lease: the primary lessor has answered on another stream")

// doubt sends an empty batch to all lessors if a request to the member's lessor is overdue. It calls leave when one of them
// answers. The caller calls answered to end the check.
func (r *Renewer) doubt(ctx context.Context, member uint64, leave context.CancelCauseFunc) (answered func()) {
	ctx, cancel := context.WithCancel(ctx)
	search := time.AfterFunc(cluster.Patience, func() {
		for ; ctx.Err() == nil; _ = clock.Sleep(ctx, cluster.RetryPause) {
			if _, err := atPrimary(ctx, r, member, renewNothing); err == nil && ctx.Err() == nil {
				leave(errOvertaken)
				return
			}
		}
	})
	return func() { search.Stop(); cancel() }
}

// AwaitPrimary returns when the primary lessor has acknowledged a keep-alive for the ID 0, which no lease has. That
// keep-alive shares the queue and the stream with those of the clients. AwaitPrimary waits through a failover, and fails
// immediately if no lessor accepts calls, or if the primary reports that it is stalled.
func (r *Renewer) AwaitPrimary(ctx context.Context) error {
	n, err := r.renewOne(ctx, 0, false)
	if err != nil {
		return err
	}
	if n.stalled {
		return errNoLessor
	}
	return n.err
}

func renewNothing(ctx context.Context, c leasepb.LessorClient) (*leasepb.KeepAliveResults, error) {
	stream, err := c.KeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	_ = stream.Send(&leasepb.KeepAliveBatch{}) // Recv returns the reason of a failure
	_ = stream.CloseSend()                     // the lessor then ends the stream with its response, which saves a reset
	return stream.Recv()
}

// TimeToLive returns the primary lessor's response for one lease.
func (r *Renewer) TimeToLive(ctx context.Context, id int64) (*leasepb.TimeToLiveResponse, error) {
	resp, err := atPrimary(ctx, r, 0, func(ctx context.Context, c leasepb.LessorClient) (*leasepb.TimeToLiveResponse, error) {
		return c.TimeToLive(ctx, &leasepb.TimeToLiveRequest{Ids: []int64{id}})
	})
	if err == nil && (len(resp.RemainingMs) != 1 || len(resp.Granted) != 1) {
		return nil, status.Errorf(codes.Unknown, "the lessor returned %d remaining and %d granted times for one lease", len(resp.RemainingMs), len(resp.Granted))
	}
	return resp, err
}

// errNoLessor sends the client to another endpoint.
var errNoLessor = rpctypes.ErrGRPCUnhealthy
