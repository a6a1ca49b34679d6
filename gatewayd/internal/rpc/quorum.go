package rpc

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/cluster"
)

// Quorum tracks whether the gateway can reach a majority of the voters.
//
// During an election, requests wait and no write fails. A gateway that is cut off from a majority is different: it
// will not learn who leads, and its clients are better served by another gateway. After one election timeout it
// therefore rejects requests that need a quorum, and asks their clients to use another connection.
type Quorum struct {
	directory Directory
	election  time.Duration
	lost      atomic.Bool
}

// NewQuorum returns a Quorum. Its checks pass until Run finds that the majority is unreachable.
func NewQuorum(d Directory, electionTimeout time.Duration) *Quorum {
	return &Quorum{directory: d, election: electionTimeout}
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

// check returns ErrCutOff if the quorum is lost, and then sends a GOAWAY to the client of ctx.
func (q *Quorum) check(ctx context.Context) error {
	if !q.lost.Load() {
		return nil
	}
	listener.SendAway(ctx, q.election)
	return ErrCutOff
}

// checkMethod checks the quorum for the methods that go directly to the leader or the primary lessor.
// Proposals and ReadIndexes check it for writes and reads.
func (q *Quorum) checkMethod(ctx context.Context, method string) error {
	switch method {
	case etcdserverpb.Cluster_MemberAdd_FullMethodName, etcdserverpb.Cluster_MemberRemove_FullMethodName,
		etcdserverpb.Cluster_MemberUpdate_FullMethodName, etcdserverpb.Cluster_MemberPromote_FullMethodName,
		etcdserverpb.Lease_LeaseLeases_FullMethodName:
		return q.check(ctx)
	}
	return nil
}

// CheckLease checks the quorum for one lease request, so that a client finds another gateway before its lease
// expires. A reachable leader is sufficient, because the primary lessor confirms renewals with a quorum itself.
func (q *Quorum) CheckLease(ctx context.Context) error {
	if q.lost.Load() && !q.directory.View().Led() {
		return q.check(ctx)
	}
	return nil
}
