package rpc

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/store"
)

// Quorum holds the requests that need a leader while none can be reached.
//
// As in etcd, a request waits for a leader until the request timeout. There is one exception. A gateway that also
// reaches no majority of the voters may be isolated, so it refuses the requests of clientv3, which then tries
// another endpoint. The whole cluster may be down instead, so each refusal is delayed (see refusalDelay).
type Quorum struct {
	directory Directory
	election  time.Duration
	limit     time.Duration
	// lost is true once the majority has been unreachable for an election timeout.
	lost atomic.Bool
	// stopping is closed by stop, when the gateway begins to stop.
	stopping chan struct{}
	stop     func()
	// first is the gateway's first revision (first.go), or 0. confirmed is closed once first is set.
	first     atomic.Int64
	confirmed chan struct{}
	// firstFloor is the floor of the latest read of the first revision, or nil before the first read index.
	firstFloor atomic.Pointer[store.Floor]
}

// NewQuorum returns a Quorum. Run must run beside it.
func NewQuorum(d Directory, electionTimeout, requestTimeout time.Duration) *Quorum {
	q := &Quorum{directory: d, election: electionTimeout, limit: requestTimeout, stopping: make(chan struct{}), confirmed: make(chan struct{})}
	q.stop = sync.OnceFunc(func() { close(q.stopping) })
	return q
}

// Run follows the directory until ctx ends, and returns ctx's error.
func (q *Quorum) Run(ctx context.Context) error {
	var since time.Time // when the majority became unreachable
	for {
		changed := q.directory.Changed()
		wait := (<-chan time.Time)(nil)
		switch {
		case reachesMajority(q.directory.View()):
			since = time.Time{}
			q.lost.Store(false)
		case since.IsZero():
			since = time.Now()
			wait = time.After(q.election)
		case time.Since(since) >= q.election:
			q.lost.Store(true)
		default:
			wait = time.After(q.election - time.Since(since))
		}
		select {
		case <-changed:
		case <-wait:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// reachesMajority reports whether a majority of the voters is reachable.
func reachesMajority(v cluster.View) bool {
	voters, reachable := 0, 0
	for _, m := range v.Members {
		if m.Learner {
			continue
		}
		voters++
		if m.Reachable {
			reachable++
		}
	}
	return 2*reachable > voters
}

func (q *Quorum) led() bool { return q.directory.View().Via() != 0 }

// cutOff reports whether the gateway reaches no leader, and has reached no majority for an election timeout.
func (q *Quorum) cutOff() bool { return q.lost.Load() && !q.led() }

// AwaitLeader returns nil as soon as a leader can be reached, and context.DeadlineExceeded after the request timeout.
// It may refuse a request of clientv3 before that, except a RangeStream, which clientv3 does not repeat. A gateway that
// stops refuses such requests before it closes their connections, because clientv3 would not repeat a write after that.
//
// The gateway's own work, such as a health check, does not wait while the gateway is cut off.
func (q *Quorum) AwaitLeader(ctx context.Context) error {
	if q.led() {
		return nil
	}
	call := request.Of(ctx)
	if call == nil && q.cutOff() {
		return rpctypes.ErrGRPCNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, q.limit)
	defer cancel()
	var delayEnded <-chan time.Time
	var stopping <-chan struct{}
	if call != nil && Resumes(ctx) && call.Method != etcdserverpb.KV_RangeStream_FullMethodName {
		delayEnded = time.After(refusalDelay(call.Deadline) - call.Took()) // earlier waits count, so a queue drains at once
		stopping = q.stopping
	}
	for refusable := false; ; {
		changed := q.directory.Changed()
		view := q.directory.View()
		if view.Via() != 0 {
			return nil
		}
		if refusable && !reachesMajority(view) {
			return q.refuse(ctx)
		}
		select {
		case <-changed:
		case <-delayEnded:
			refusable = true
		case <-stopping:
			return q.refuseSoon(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// refuse returns ErrCutOff, and asks the client to reconnect, because a balancer may then choose another gateway.
func (q *Quorum) refuse(ctx context.Context) error {
	listener.SendAway(ctx, q.election)
	return ErrCutOff
}

// refuseSoon calls refuse after refusalDelayShort.
func (q *Quorum) refuseSoon(ctx context.Context) error {
	_ = clock.Sleep(ctx, refusalDelayShort) // a caller that has left sees no error
	return q.refuse(ctx)
}

const (
	// refusalDelayUsual is the delay for a request whose deadline is 10 to 50 seconds away, or that has none.
	refusalDelayUsual = time.Second
	// refusalDelayMax is below the default request timeout.
	refusalDelayMax = 6 * time.Second
	// refusalsMin and refusalsMax bound the number of delays that fit before a deadline.
	refusalsMin = 10
	refusalsMax = 50
	// refusalDelayShort paces the attempts at a gateway that stops. It also paces KeepAliveOnce, which clientv3 repeats
	// without a limit and without a pause.
	refusalDelayShort = 100 * time.Millisecond
)

// refusalDelay returns how long a request of clientv3 waits before it is refused. clientv3 makes 100 attempts, with almost
// no pause. These attempts must last until a distant deadline, and a near deadline must leave time for another endpoint.
func refusalDelay(deadline time.Time) time.Duration {
	if deadline.IsZero() {
		return refusalDelayUsual
	}
	left := time.Until(deadline)
	return min(max(refusalDelayUsual, left/refusalsMax), left/refusalsMin, refusalDelayMax)
}

// CheckKeepAlive refuses a keep-alive of clientv3 at a gateway that is cut off, so that the client finds another gateway
// before its lease expires. Every other keep-alive waits for the primary lessor.
func (q *Quorum) CheckKeepAlive(ctx context.Context) error {
	if !q.cutOff() || !Resumes(ctx) {
		return nil
	}
	return q.refuseSoon(ctx)
}

// awaitLeaderFor applies AwaitLeader to those calls of clientv3 that would not be refused later. Some of them go directly
// to the leader or the primary lessor. Locks and elections make calls of their own, which do not count as clientv3's.
func (q *Quorum) awaitLeaderFor(ctx context.Context, method string) error {
	switch method {
	case etcdserverpb.Cluster_MemberList_FullMethodName:
		list, _ := request.Of(ctx).Request.(*etcdserverpb.MemberListRequest)
		if list.GetLinearizable() && Resumes(ctx) {
			return ReadError(ctx, q.AwaitLeader(ctx))
		}
	case etcdserverpb.Cluster_MemberAdd_FullMethodName, etcdserverpb.Cluster_MemberRemove_FullMethodName,
		etcdserverpb.Cluster_MemberUpdate_FullMethodName, etcdserverpb.Cluster_MemberPromote_FullMethodName,
		etcdserverpb.Lease_LeaseLeases_FullMethodName,
		v3lockpb.Lock_Lock_FullMethodName, v3lockpb.Lock_Unlock_FullMethodName,
		v3electionpb.Election_Campaign_FullMethodName, v3electionpb.Election_Proclaim_FullMethodName,
		v3electionpb.Election_Leader_FullMethodName, v3electionpb.Election_Resign_FullMethodName:
		if Resumes(ctx) {
			return WriteError(NotProposed(q.AwaitLeader(ctx)))
		}
	}
	return nil
}
