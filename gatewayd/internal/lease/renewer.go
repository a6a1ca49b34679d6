package lease

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/pace"
	"github.com/quartet-kv/quartet/services/lib/trace"
)

// Limits of the one stream to the primary lessor.
const (
	batchRenewalsMax    = 4096
	queuedRenewalsMax   = 65536
	stalledBatchChecked = 500 * time.Millisecond
)

// Renewer carries the keep-alives of every client stream over one stream to the
// primary lessor.
type Renewer struct {
	directory Directory
	log       *slog.Logger
	// patience bounds how long a keep-alive waits for a primary.
	patience time.Duration
	queue    chan *renewal
	stopped  chan struct{}
	// primary is the member whose lessor answered last.
	primary atomic.Uint64
	batches atomic.Int64
}

// Batches is how many messages of keep-alives were sent.
func (r *Renewer) Batches() int64 { return r.batches.Load() }

// renewal is one keep-alive. It is sent to answered, which has room for it, with
// the fields after that set.
type renewal struct {
	id       int64
	until    time.Time
	held     bool   // it waits until then even if no lessor runs
	mark     []byte // trace.Mark's
	reported func(error)
	answered chan<- *renewal

	ttl      int64
	revision int64
	term     uint64
	stalled  bool // the lessor cannot expire leases
	err      error
}

func (r *renewal) end(err error) {
	r.reported(err)
	r.err = err
	r.answered <- r
}

// NewRenewer returns a Renewer that asks nobody before Run.
func NewRenewer(d Directory, patience time.Duration, log *slog.Logger) *Renewer {
	return &Renewer{directory: d, log: log, patience: patience, queue: make(chan *renewal, queuedRenewalsMax), stopped: make(chan struct{})}
}

// Renew keeps one lease alive and returns its TTL, 0 when there is no such lease.
func (r *Renewer) Renew(ctx context.Context, id int64) (ttl int64, err error) {
	n, err := r.renewOne(ctx, id, false)
	if err != nil {
		return 0, err
	}
	return n.ttl, n.err
}

// renewOne waits until one keep-alive is answered.
func (r *Renewer) renewOne(ctx context.Context, id int64, held bool) (*renewal, error) {
	answered := make(chan *renewal, 1)
	if err := r.renew(ctx, id, held, answered); err != nil {
		return nil, err
	}
	select {
	case n := <-answered:
		return n, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// renew queues a keep-alive, to be answered in the order of the queue. It blocks
// while the queue is full. Each is a span of its own, since a stream may last for days.
func (r *Renewer) renew(ctx context.Context, id int64, held bool, answered chan<- *renewal) error {
	ctx, reported := trace.Request(ctx, etcdserverpb.Lease_LeaseKeepAlive_FullMethodName)
	n := &renewal{id: id, until: time.Now().Add(r.patience), held: held, mark: trace.Mark(ctx), reported: reported, answered: answered}
	select {
	case r.queue <- n:
		return nil
	case <-ctx.Done():
		reported(ctx.Err())
		return ctx.Err()
	case <-r.stopped:
		reported(errs.ErrStopped)
		return errs.ErrStopped
	}
}

// Run renews until ctx ends, and returns ctx's error.
func (r *Renewer) Run(ctx context.Context) error {
	u := &upstream{Renewer: r, pacer: pace.Pacer{Patient: true}}
	defer func() {
		close(r.stopped)
		u.gather()
		u.fail(errs.ErrStopped, func(*renewal) bool { return true })
	}()
	for {
		if len(u.waiting) == 0 {
			select {
			case n := <-r.queue:
				u.waiting = append(u.waiting, n)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if u.pass(ctx); ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// upstream is Run's state: keep-alives that are not sent, and those that are
// not answered, oldest first.
type upstream struct {
	*Renewer
	waiting  []*renewal
	inflight [][]*renewal // one, and one more each stalledBatchChecked
	pacer    pace.Pacer
}

// pass tries each lessor once, and returns when the stream to a primary has ended. A lessor's error describes only that
// lessor, so the keep-alives go to the next one. If no lessor runs, pass refuses the keep-alives that are not held. The
// refusal is the only error after which clientv3 also repeats a KeepAliveOnce.
func (u *upstream) pass(ctx context.Context) {
	running, penalties := false, u.directory.Penalties()
	for _, member := range penalties.Order(u.directory.View(), cluster.Leased, u.primary.Load()) {
		answered, err := u.serve(ctx, member)
		if ctx.Err() != nil {
			return
		}
		u.log.Debug("keep-alive stream ended", "member", member, "err", err)
		u.expire()
		switch {
		case errors.Is(err, errOvertaken):
			return
		case errors.Is(err, errs.ErrNotPrimary), errors.Is(err, context.DeadlineExceeded):
			running = true
		default:
			penalties.Add(cluster.Leased, member)
		}
		if answered || len(u.waiting) == 0 {
			return
		}
	}
	u.gather()
	if !running {
		u.fail(rpc.ErrCutOff, func(r *renewal) bool { return !r.held })
	}
	_ = clock.Sleep(ctx, cluster.RetryPause) // Run checks ctx
}

// serve carries keep-alives to one lessor until the stream ends, another stream overtakes it, or its oldest keep-alive
// expires. The keep-alives without an answer then wait again.
func (u *upstream) serve(ctx context.Context, member uint64) (answered bool, err error) {
	client, err := u.directory.Lessor(member)
	if err != nil {
		return false, err
	}
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	defer u.takeBack()
	connected := u.doubt(ctx, member, leave)
	stream, err := client.KeepAlive(ctx)
	connected()
	if err != nil {
		return false, cmp.Or(context.Cause(ctx), err)
	}
	results := make(chan *leasepb.KeepAliveResults)
	ended := make(chan error, 1)
	go func() { ended <- receive(ctx, stream, results) }()
	stall := time.NewTicker(stalledBatchChecked)
	defer stall.Stop()
	var trust func() // ends the doubt about the oldest batch; nil without one
	for {
		if len(u.inflight) == 0 { // each batch costs a read index
			u.maybeSend(ctx, stream)
		}
		queue := u.queue
		if len(u.inflight) > 0 {
			queue = nil // the next batch gathers there
			if trust == nil {
				trust = u.doubt(ctx, member, leave)
				stall.Reset(stalledBatchChecked)
			}
		} else {
			stall.Stop() // nothing can stall, so an idle gateway need not wake up
		}
		select {
		case n := <-queue:
			u.waiting = append(u.waiting, n)
		case res := <-results:
			if err := u.onResults(res); err != nil {
				return answered, err
			}
			trust()
			answered, trust = true, nil
			u.primary.Store(member)
		case err := <-ended:
			return answered, cmp.Or(context.Cause(ctx), err)
		case now := <-stall.C:
			if len(u.inflight) > 0 && now.After(u.inflight[0][0].until) {
				return answered, context.DeadlineExceeded
			}
			// A lessor that waits for a leader holds only the leases that it was asked for.
			u.maybeSend(ctx, stream)
		}
	}
}

// receive hands results over until the stream ends.
func receive(ctx context.Context, stream leasepb.Lessor_KeepAliveClient, results chan<- *leasepb.KeepAliveResults) error {
	for {
		res, err := stream.Recv()
		if err != nil {
			return err
		}
		select {
		case results <- res:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// gather takes what else is queued, without waiting, and returns how many wait.
func (u *upstream) gather() int {
	for len(u.waiting) < queuedRenewalsMax {
		select {
		case n := <-u.queue:
			u.waiting = append(u.waiting, n)
		default:
			return len(u.waiting)
		}
	}
	return len(u.waiting)
}

// maybeSend sends what waits, if anything.
func (u *upstream) maybeSend(ctx context.Context, stream leasepb.Lessor_KeepAliveClient) {
	if u.gather() == 0 {
		return
	}
	runtime.Gosched() // let those who are about to renew do it now
	u.pacer.Wait(ctx, u.gather)
	n := min(u.gather(), batchRenewalsMax)
	b := u.waiting[:n:n]
	u.inflight, u.waiting = append(u.inflight, b), u.waiting[n:]
	message := &leasepb.KeepAliveBatch{Ids: make([]int64, n)}
	for i, r := range b {
		message.Ids[i] = r.id
		if r.mark != nil {
			message.Traces = append(message.Traces, r.mark)
		}
	}
	u.pacer.Sent(n)
	u.batches.Add(1)
	_ = stream.Send(message) // Recv fails too, and knows why
}

func (u *upstream) onResults(res *leasepb.KeepAliveResults) error {
	if len(u.inflight) == 0 || len(res.Ttls) != len(u.inflight[0]) {
		return status.Errorf(codes.Unavailable, "the lessor returned %d unexpected keep-alive results", len(res.Ttls))
	}
	for i, r := range u.inflight[0] {
		r.ttl, r.revision, r.term = res.Ttls[i], res.Revision, res.RaftTerm
		r.stalled = res.Stalled
		r.end(nil)
	}
	u.inflight = slices.Delete(u.inflight, 0, 1)
	return nil
}

// takeBack puts unanswered keep-alives before those that wait.
func (u *upstream) takeBack() {
	for _, b := range slices.Backward(u.inflight) {
		u.waiting = append(b, u.waiting...)
	}
	u.inflight = nil
}

// expire fails the keep-alives that have waited too long.
func (u *upstream) expire() {
	now := time.Now()
	u.fail(context.DeadlineExceeded, func(r *renewal) bool { return now.After(r.until) })
}

// fail ends the waiting keep-alives that match.
func (u *upstream) fail(err error, match func(*renewal) bool) {
	u.waiting = slices.DeleteFunc(u.waiting, func(r *renewal) bool {
		ends := match(r)
		if ends {
			r.end(err)
		}
		return ends
	})
}
