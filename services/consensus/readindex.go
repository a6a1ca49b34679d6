package consensus

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/pace"
	"github.com/quartet-kv/quartet/services/planted"
)

// askPause is the pause between a failure and the next request, unless the directory changes first.
const askPause = 10 * time.Millisecond

// ReadIndexer returns the position that a store must have applied to serve a linearizable read. It asks the
// local member if the Directory has one, because the leader can answer a voter without a round of heartbeats.
// Otherwise, and while that member has a penalty, it asks the leader, or another member if the leader is unreachable.
//
// Normally one request is in flight at a time, and its response serves every read that arrived before it was sent.
// Reads that arrive meanwhile share the next request. A request is sent again when the leader changes, and the reads
// that arrived meanwhile then join it. A request that is overdue is also sent again, and the first response wins.
type ReadIndexer struct {
	directory *cluster.Directory
	log       *slog.Logger
	wake      chan struct{}
	slow      atomic.Int64
	failed    atomic.Int64

	// Only Run uses these fields.
	pacer  pace.Pacer
	shared bool  // the last request served several reads
	link   *link // nil before the first request and after a failure
	// oldFollower and oldLeader are the routes, if any, whose member lacks the ReadIndexes service.
	oldFollower, oldLeader route

	mu struct {
		sync.Mutex
		next    *round // of those who wait for the next question
		stopped bool
	}
}

// round is one question and who waits for its answer.
type round struct {
	waiters int // guarded by the ReadIndexer; those that have not given up
	done    chan struct{}
	read    logid.ID
	term    logid.Term
	err     error
}

// NewReadIndexer returns a ReadIndexer that asks nothing before Run. A nil log
// discards.
func NewReadIndexer(d *cluster.Directory, log *slog.Logger) *ReadIndexer {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &ReadIndexer{directory: d, log: log, wake: make(chan struct{}, 1)}
}

// Wait returns a position that no write acknowledged before the call exceeds,
// and the leader's term. It waits through leader changes until ctx ends (ctx's
// error) or Run has ended (errs.ErrStopped). It may be called before Run.
func (r *ReadIndexer) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	if planted.StaleRead.Has() {
		return logid.ID{}, r.directory.View().Term, nil
	}
	w, err := r.join()
	if err != nil {
		return logid.ID{}, 0, err
	}
	select {
	case <-w.done:
		return w.read, w.term, w.err
	case <-ctx.Done():
		r.mu.Lock()
		w.waiters--
		r.mu.Unlock()
		return logid.ID{}, 0, ctx.Err()
	}
}

// join adds a waiter to the next round.
func (r *ReadIndexer) join() (*round, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.stopped {
		return nil, errs.ErrStopped
	}
	if r.mu.next == nil {
		r.mu.next = &round{done: make(chan struct{})}
		select {
		case r.wake <- struct{}{}:
		default:
		}
	}
	r.mu.next.waiters++
	return r.mu.next, nil
}

// Slow counts the questions that no leader answered in time.
func (r *ReadIndexer) Slow() int64 { return r.slow.Load() }

// Failed counts the questions that were refused, lost with their connection, or given up since
// another member leads.
func (r *ReadIndexer) Failed() int64 { return r.failed.Load() }

// Run asks until ctx ends, and returns ctx's error. It is called once.
func (r *ReadIndexer) Run(ctx context.Context) error {
	defer r.stop()
	for {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
		if r.shared {
			runtime.Gosched() // let the callers that are about to read join
		}
		r.pacer.Wait(ctx, r.waiters)
		r.answer(ctx)
	}
}

// waiters counts those who wait for the next question.
func (r *ReadIndexer) waiters() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.next == nil {
		return 0
	}
	return r.mu.next.waiters
}

// answer sends requests until the waiting rounds have a response or ctx ends. After a failed request, it also
// returns if all their waiters have left.
func (r *ReadIndexer) answer(ctx context.Context) {
	var rounds []*round
	for retry := false; ctx.Err() == nil; retry = true {
		if rounds = r.gather(rounds); len(rounds) == 0 {
			return
		}
		changed := r.directory.Changed()
		view := r.directory.View()
		if view.Via() == 0 {
			_ = clock.SleepOrWake(ctx, cluster.Patience, changed) // waiters may all be gone by then
			continue
		}
		to := r.route(view, retry)
		res, err := r.ask(ctx, to)
		switch {
		case err == nil:
		case status.Code(err) == codes.Unimplemented && to.member != to.leader:
			r.oldFollower = to
			continue
		case status.Code(err) == codes.Unimplemented && !to.unary:
			r.oldLeader = to
			continue
		default:
			if r.failed.Add(1); to.usable(r.directory.View()) {
				r.directory.Penalties().Add(cluster.Consensusd, to.member)
			}
			r.log.Debug("a read index request failed", "member", to.member, "term", uint64(to.term), "err", err)
			_ = clock.SleepOrWake(ctx, askPause, changed)
			continue
		}
		for _, w := range rounds {
			w.read, w.term = logid.FromProto(res.Read), logid.Term(res.Term)
			close(w.done)
		}
		return
	}
	finish(rounds, errs.ErrStopped)
}

// gather drops rounds that nobody waits for and adds the next one.
func (r *ReadIndexer) gather(rounds []*round) []*round {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := rounds[:0]
	for _, w := range rounds {
		if w.waiters > 0 {
			kept = append(kept, w)
		}
	}
	if w := r.mu.next; w != nil && w.waiters > 0 {
		r.pacer.Sent(w.waiters)
		r.shared = w.waiters > 1
		kept = append(kept, w)
	}
	r.mu.next = nil
	return kept
}

// route chooses the member to ask under the leader of the view.
func (r *ReadIndexer) route(v cluster.View, retry bool) route {
	if !r.oldFollower.usable(v) {
		r.oldFollower = route{} // the member may return as a newer build
	}
	to := route{member: v.Local, leader: v.Leader, term: v.Term}
	if retry || !v.Led() || !to.usable(v) || to == r.oldFollower || r.directory.Penalties().Has(cluster.Consensusd, to.member) {
		to.member = v.Via()
	}
	to.unary = to == r.oldLeader
	return to
}

// ask sends one request along a route. It keeps the link open for the next request.
func (r *ReadIndexer) ask(ctx context.Context, to route) (*consensuspb.ReadIndexResponse, error) {
	if r.link == nil || r.link.route != to || r.link.ctx.Err() != nil {
		r.closeLink()
		r.link = newLink(ctx, r.directory, to, r.repeat)
	}
	res, err := r.link.ask()
	if err != nil {
		r.closeLink()
	}
	return res, err
}

// repeatWaitMax limits the wait for a repeated request. The first request has no limit.
const repeatWaitMax = 16 * cluster.Patience

// repeat sends an overdue request to the leader again, because it may have been lost. Each repetition waits twice as
// long as the previous one. repeat returns nil when ctx ends.
func (r *ReadIndexer) repeat(ctx context.Context, overdue route) *consensuspb.ReadIndexResponse {
	for wait := cluster.Patience; ctx.Err() == nil; {
		r.slow.Add(1)
		to := overdue
		to.member, wait = r.directory.View().Via(), min(2*wait, repeatWaitMax)
		attempt, cancel := context.WithTimeout(ctx, wait)
		res, err := (&link{route: to, directory: r.directory, ctx: attempt}).call()
		if status.Code(err) == codes.Unimplemented {
			to.unary = true
			res, err = (&link{route: to, directory: r.directory, ctx: attempt}).call()
		}
		if err != nil {
			<-attempt.Done()
		}
		if cancel(); err == nil {
			return res
		}
	}
	return nil
}

func (r *ReadIndexer) closeLink() {
	if r.link != nil {
		r.link.close()
		r.link = nil
	}
}

func (r *ReadIndexer) stop() {
	r.closeLink()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.stopped = true
	if r.mu.next != nil {
		finish([]*round{r.mu.next}, errs.ErrStopped)
		r.mu.next = nil
	}
}

func finish(rounds []*round, err error) {
	for _, w := range rounds {
		w.err = err
		close(w.done)
	}
}
