package consensus

import (
	"context"
	"math"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
)

// route is the member that is asked for read indexes, under one leader.
type route struct {
	member, leader uint64
	term           logid.Term
	// unary selects the call of release 0.1.0, which only the leader serves.
	unary bool
}

// usable reports whether the route's member can still answer, as far as the view shows.
func (r route) usable(v cluster.View) bool {
	m, _ := v.Member(r.member)
	if v.Leader != r.leader || v.Term != r.term || !m.Reachable {
		return false
	}
	return r.member == r.leader || m.Status.GetLeader() == r.leader && logid.Term(m.Status.GetTerm()) == r.term
}

// link sends requests along one route, one at a time. It must be closed after an error.
type link struct {
	route
	directory *cluster.Directory
	ctx       context.Context
	cancel    context.CancelCauseFunc
	stream    consensuspb.ReadIndexes_StreamClient // nil before the first request
	// overdue fires when a request has had no response for cluster.Patience. Its function sends one value to repeated.
	overdue  *time.Timer
	repeated chan *consensuspb.ReadIndexResponse
}

// newLink returns a link whose requests fail as soon as the route is no longer usable. repeat obtains the response to an
// overdue request in another way, or returns nil when its context ends.
func newLink(ctx context.Context, d *cluster.Directory, r route, repeat func(context.Context, route) *consensuspb.ReadIndexResponse) *link {
	l := &link{route: r, directory: d, repeated: make(chan *consensuspb.ReadIndexResponse, 1)}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	l.overdue = time.AfterFunc(math.MaxInt64, func() {
		l.repeated <- repeat(l.ctx, r)
		l.cancel(nil)
	})
	go func() {
		for changed := d.Changed(); r.usable(d.View()); changed = d.Changed() {
			select {
			case <-changed:
			case <-l.ctx.Done():
				return
			}
		}
		l.cancel(errs.ErrNotLeader)
	}()
	return l
}

func (l *link) close() {
	l.overdue.Stop()
	l.cancel(nil)
}

// ask returns the first response to a request or to its repetitions. The link cannot be used after an overdue request.
func (l *link) ask() (*consensuspb.ReadIndexResponse, error) {
	l.overdue.Reset(cluster.Patience)
	res, err := l.call()
	if !l.overdue.Stop() {
		l.cancel(err)
		if repeated := <-l.repeated; err != nil && repeated != nil {
			l.directory.Penalties().Add(cluster.Consensusd, l.member)
			return repeated, nil
		}
	}
	if err != nil && l.ctx.Err() != nil {
		err = context.Cause(l.ctx)
	}
	return res, err
}

func (l *link) call() (*consensuspb.ReadIndexResponse, error) {
	if l.unary {
		client, err := l.directory.Consensus(l.member)
		if err != nil {
			return nil, err
		}
		return client.ReadIndex(l.ctx, &consensuspb.ReadIndexRequest{})
	}
	if l.stream == nil {
		client, err := l.directory.ReadIndexes(l.member)
		if err != nil {
			return nil, err
		}
		if l.stream, err = client.Stream(l.ctx); err != nil {
			return nil, err
		}
	}
	_ = l.stream.Send(&consensuspb.ReadIndexRequest{}) // Recv returns the reason of a failure
	return l.stream.Recv()
}
