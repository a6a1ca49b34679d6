package gatewayd

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/session"
)

// An election makes clients wait and fails no write. A gateway that is cut off from
// most of the members is another matter: whoever leads, it will not hear of it, and
// its clients have better places to be. So it refuses what needs a quorum at once,
// and asks who wanted it to use another connection.

// quorum follows whether most members can be reached.
type quorum struct {
	directory *cluster.Directory
	election  time.Duration
	lost      atomic.Bool
}

// Run watches until ctx ends, and returns its error.
func (q *quorum) Run(ctx context.Context) error {
	var since time.Time // when most members went away
	for {
		changed := q.directory.Changed()
		wait := (<-chan time.Time)(nil)
		switch {
		case reachesMost(q.directory.View()):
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

// reachesMost tells whether a majority of the voters is heard.
func reachesMost(v cluster.View) bool {
	voters, heard := 0, 0
	for _, m := range v.Members {
		if m.Learner {
			continue
		}
		voters++
		if m.Reachable {
			heard++
		}
	}
	return 2*heard > voters
}

// check refuses a call that needs a quorum, if there is none to be had here.
func (q *quorum) check(ctx context.Context) error {
	if !q.lost.Load() {
		return nil
	}
	listener.SendAway(ctx, q.election)
	return rpc.ErrCutOff
}

// admit is the guard's, after the check for calls that go to the leader or the primary lessor
// without a proposal or a read index of this gateway.
func (f *face) admit(ctx context.Context, method string) (context.Context, error) {
	switch method {
	case etcdserverpb.Cluster_MemberAdd_FullMethodName, etcdserverpb.Cluster_MemberRemove_FullMethodName,
		etcdserverpb.Cluster_MemberUpdate_FullMethodName, etcdserverpb.Cluster_MemberPromote_FullMethodName,
		etcdserverpb.Lease_LeaseLeases_FullMethodName:
		if err := f.quorum.check(ctx); err != nil {
			return ctx, err
		}
	case etcdserverpb.Maintenance_Alarm_FullMethodName, etcdserverpb.Maintenance_Status_FullMethodName:
		// If the only store was fenced at the start, no user can authenticate. These calls then
		// show the CORRUPT alarm to any caller, as /health does.
		select {
		case <-f.guard.Loaded():
		default:
			if f.maintenance.LastStoreFenced(ctx) != nil {
				return ctx, nil
			}
		}
	}
	return f.guard.Admit(ctx, method)
}

// admitLease is the same for each keep-alive of a stream, whose client must find another
// gateway before its lease ends.
func (f *face) admitLease(ctx context.Context, id int64, write bool) error {
	if f.quorum.lost.Load() && !f.edge.Led() { // a leader alone may do
		if err := f.quorum.check(ctx); err != nil {
			return err
		}
	}
	return f.guard.Lease(ctx, id, write)
}

// proposals is the session, with what etcd counts of it.
type proposals struct {
	*session.Session
	quorum  *quorum
	pending atomic.Int64
	failed  atomic.Int64 // without an outcome
	// ended counts them with an outcome or without; took is their nanoseconds together.
	ended, took atomic.Int64
}

// Propose is ProposeWithin without a limit.
func (p *proposals) Propose(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	return p.ProposeWithin(ctx, 0, kind, body)
}

// ProposeWithin delays a write while the quota is nearly used up, and then proposes it. The delay
// counts against the limit.
func (p *proposals) ProposeWithin(ctx context.Context, limit time.Duration, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	if err := p.quorum.check(ctx); err != nil {
		return nil, err
	}
	p.pending.Add(1)
	defer p.end(time.Now())
	if d := p.Session.Delay(); d > 0 && (kind == logpb.Command_PUT || kind == logpb.Command_TXN) {
		if limit != 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, limit)
			defer cancel()
		}
		if err := clock.Sleep(ctx, d); err != nil {
			return nil, err
		}
	}
	outcome, err := p.Session.ProposeWithin(ctx, limit, kind, body)
	if outcome == nil {
		p.failed.Add(1)
	}
	return outcome, err
}

func (p *proposals) end(begun time.Time) {
	p.pending.Add(-1)
	p.took.Add(int64(time.Since(begun)))
	p.ended.Add(1)
}

// indexes is the ReadIndexer for clients.
type indexes struct {
	*consensus.ReadIndexer
	quorum *quorum
}

// Wait is ReadIndexer's.
func (i *indexes) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	if err := i.quorum.check(ctx); err != nil {
		return logid.ID{}, 0, err
	}
	return i.ReadIndexer.Wait(ctx)
}
