package rpc

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/session"
)

// Proposer appends a command to the log exactly once and waits for its outcome.
type Proposer interface {
	Propose(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error)
}

// Proposals is the Proposer for client writes. It waits for a leader, applies back-pressure near the space quota
// and counts the writes.
type Proposals struct {
	session *session.Session
	quorum  *Quorum
	index   ReadIndexer
	reader  Reader

	held            atomic.Int64 // writes that wait for a leader
	pending, failed atomic.Int64 // see ProposalStats
}

// NewProposals returns a Proposals that writes through s. It reads the quota and the first revision with index and
// reader. Run must run beside it.
func NewProposals(s *session.Session, q *Quorum, index ReadIndexer, reader Reader) *Proposals {
	return &Proposals{session: s, quorum: q, index: index, reader: reader}
}

// Propose is ProposeWithin without a time limit.
func (p *Proposals) Propose(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	return p.ProposeWithin(ctx, 0, kind, body)
}

// ProposeWithin waits for a leader, checks the space quota, and proposes a command. The limit starts with the proposal,
// so that a delayed write has time for its outcome.
func (p *Proposals) ProposeWithin(ctx context.Context, limit time.Duration, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	record := request.Of(ctx)
	record.Lap(request.Serve)
	defer record.Lap(request.Commit)
	err := p.awaitLeader(ctx)
	if err != nil {
		p.failed.Add(1)
		return nil, err
	}
	p.pending.Add(1)
	defer p.pending.Add(-1)
	if d := p.session.Delay(); d > 0 {
		err := p.applyQuota(ctx, d, limit, kind, body)
		record.Lap(request.Queue)
		if err != nil {
			return nil, err
		}
	}
	outcome, err := p.session.ProposeWithin(ctx, limit, kind, body)
	if outcome == nil {
		p.failed.Add(1)
	}
	return outcome, err
}

// heldWritesMax limits the writes that wait for a leader. The session's queue has the same limit.
const heldWritesMax = 65536

// awaitLeader keeps a write out of the session until a leader can be reached and the first revision is known. A write that
// fails here is certainly not applied.
func (p *Proposals) awaitLeader(ctx context.Context) error {
	if p.quorum.led() && p.quorum.first.Load() != 0 {
		return nil
	}
	held := p.held.Add(1)
	defer p.held.Add(-1)
	if held > heldWritesMax {
		return errs.ErrTooManyRequests
	}
	return NotProposed(p.quorum.awaitFirst(ctx))
}

// ProposalStats counts the writes of clients.
type ProposalStats struct {
	Pending int64 // in flight
	Failed  int64 // ended without an outcome, also for lack of a leader
}

// Stats returns the current counts.
func (p *Proposals) Stats() ProposalStats {
	return ProposalStats{Pending: p.pending.Load(), Failed: p.failed.Load()}
}
