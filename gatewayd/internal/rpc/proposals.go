package rpc

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/session"
)

// Proposer appends a command to the log exactly once and waits for its outcome.
type Proposer interface {
	Propose(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error)
}

// Proposals is the Proposer for client writes. It checks the quorum, applies back-pressure near the space quota
// and counts the writes.
type Proposals struct {
	session *session.Session
	quorum  *Quorum
	index   ReadIndexer
	reader  Reader

	pending, failed, ended, took atomic.Int64 // see ProposalStats
}

// NewProposals returns a Proposals that writes through s. It checks the quota with index and reader.
func NewProposals(s *session.Session, q *Quorum, index ReadIndexer, reader Reader) *Proposals {
	return &Proposals{session: s, quorum: q, index: index, reader: reader}
}

// Propose is ProposeWithin without a time limit.
func (p *Proposals) Propose(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	return p.ProposeWithin(ctx, 0, kind, body)
}

// ProposeWithin checks the quorum and the space quota, and then proposes a command. The limit starts again with
// the proposal, so that a delayed write has time for its outcome.
func (p *Proposals) ProposeWithin(ctx context.Context, limit time.Duration, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	record := request.Of(ctx)
	record.Lap(request.Serve)
	defer record.Lap(request.Commit)
	if err := p.quorum.check(ctx); err != nil {
		return nil, err
	}
	p.pending.Add(1)
	defer p.end(time.Now())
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

func (p *Proposals) end(start time.Time) {
	p.pending.Add(-1)
	p.took.Add(int64(time.Since(start)))
	p.ended.Add(1)
}

// ProposalStats counts the writes that passed the quorum check.
type ProposalStats struct {
	Pending int64         // in flight
	Failed  int64         // proposed, but ended without an outcome
	Ended   int64         // ended, with or without an outcome
	Took    time.Duration // total duration of the ended writes
}

// Stats returns the current counts.
func (p *Proposals) Stats() ProposalStats {
	return ProposalStats{Pending: p.pending.Load(), Failed: p.failed.Load(), Ended: p.ended.Load(), Took: time.Duration(p.took.Load())}
}
