package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
)

// Directory says who the members are and reaches their lessors.
type Directory interface {
	View() cluster.View
	Lessor(member uint64) (leasepb.LessorClient, error)
}

const (
	// passPause separates two rounds of asking every lessor: somebody is about
	// to claim.
	passPause = 20 * time.Millisecond
	// askMax is how long one lessor may take before the next one is asked.
	askMax = 2 * time.Second
	// A lessor without an answer is asked for its status after probeAfter, and left if it has
	// told neither after stuckAfter.
	probeAfter = 200 * time.Millisecond
	stuckAfter = 900 * time.Millisecond
)

// candidates are the members whose lessors may be primary, likeliest first.
func (r *Renewer) candidates() []uint64 {
	view := r.directory.View()
	last := r.primary.Load()
	var ids []uint64
	for _, id := range [2]uint64{last, view.Leader} {
		if _, ok := view.Member(id); ok && (len(ids) == 0 || ids[0] != id) {
			ids = append(ids, id)
		}
	}
	for _, m := range view.Members {
		if m.Id != last && m.Id != view.Leader {
			ids = append(ids, m.Id)
		}
	}
	return ids
}

// atPrimary makes a unary call to the primary lessor.
func (r *Renewer) atPrimary(ctx context.Context, call func(context.Context, leasepb.LessorClient) error) error {
	for {
		round := round{}
		for _, member := range r.candidates() {
			err := r.askOne(ctx, member, call)
			if err == nil {
				r.primary.Store(member)
				return nil
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if !round.next(err) {
				return err
			}
		}
		if err := round.end(ctx); err != nil {
			return err
		}
	}
}

func (r *Renewer) askOne(ctx context.Context, member uint64, call func(context.Context, leasepb.LessorClient) error) error {
	client, err := r.directory.Lessor(member)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	defer r.doubt(ctx, member, client, leave)()
	if err := call(ctx, client); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// doubt calls leave if a lessor with an open request is stuck, has lost its store, or belongs to a leader that has
// died and been replaced. Calling answered ends the check. A lessor that only waits for a leader is not left.
func (r *Renewer) doubt(ctx context.Context, member uint64, client leasepb.LessorClient, leave context.CancelCauseFunc) (answered func()) {
	ctx, cancel := context.WithTimeout(ctx, stuckAfter)
	probe := time.AfterFunc(probeAfter, func() {
		st, err := client.GetStatus(ctx, &leasepb.GetStatusRequest{})
		for ; ctx.Err() == nil; _ = clock.Sleep(ctx, passPause) {
			view := r.directory.View()
			if m, _ := view.Member(member); st.GetStoreLost() || view.Led() && !m.Reachable && m.Status.GetLeader() == member {
				leave(context.DeadlineExceeded)
			}
		}
		if status.Code(err) == codes.DeadlineExceeded || errors.Is(ctx.Err(), context.DeadlineExceeded) && r.directory.View().StoreEjected(member) {
			leave(context.DeadlineExceeded)
		}
	})
	return func() { probe.Stop(); cancel() }
}

// TimeToLive is what remains of a lease, -1 when the primary does not know it.
func (r *Renewer) TimeToLive(ctx context.Context, id int64) (time.Duration, error) {
	var resp *leasepb.TimeToLiveResponse
	err := r.atPrimary(ctx, func(ctx context.Context, c leasepb.LessorClient) (err error) {
		resp, err = c.TimeToLive(ctx, &leasepb.TimeToLiveRequest{Ids: []int64{id}})
		return err
	})
	if err != nil {
		return 0, err
	}
	if len(resp.RemainingMs) != 1 {
		return 0, status.Errorf(codes.Unknown, "the lessor returned %d leases, expected 1", len(resp.RemainingMs))
	}
	if resp.RemainingMs[0] < 0 {
		return -1, nil
	}
	return time.Duration(resp.RemainingMs[0]) * time.Millisecond, nil
}

// round is one pass over the lessors.
type round struct{ alive bool }

// next takes a lessor's refusal; false when asking another one is no use.
func (r *round) next(err error) bool {
	switch {
	case errors.Is(err, errs.ErrNotPrimary):
		r.alive = true
		return true
	case errors.Is(err, context.DeadlineExceeded), status.Code(err) == codes.DeadlineExceeded:
		r.alive = true // it may be paused
		return true
	case errors.Is(err, errs.ErrNotReady):
		return true
	}
	c := status.Code(err)
	return c == codes.Unavailable || c == codes.Canceled || c == codes.Unimplemented
}

// end pauses before the next pass, or says that there is nobody to wait for.
func (r *round) end(ctx context.Context) error {
	if !r.alive {
		return errNoLessor
	}
	return clock.Sleep(ctx, passPause)
}

// errNoLessor sends the client to another endpoint.
var errNoLessor = rpctypes.ErrGRPCUnhealthy

func isNotFound(err error) bool { return errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) }
