package node

import (
	"context"
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

var errStopped = errs.ErrStopped

// Propose appends the payloads to the log in order, or refuses all of them. It does not wait for the disk or
// the network. The error is ErrNotLeader unless this member leads the given term, and ErrTooManyRequests if
// the log may not grow. After an error, the caller must propose nothing more of the same stream. For traces,
// see services/lib/trace.
func (n *Node) Propose(ctx context.Context, term uint64, payloads, traces [][]byte) (err error) {
	if failed := n.do(ctx, func() { err = n.propose(term, payloads, traces) }); failed != nil {
		return failed
	}
	return err
}

func (n *Node) propose(term uint64, payloads, traces [][]byte) error {
	err := n.refusal(term)
	if err == nil {
		err = n.raw.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: &n.cfg.ID.Member, Entries: entriesOf(payloads)})
	}
	if err == nil {
		n.deps.Metrics.Proposed.Add(float64(len(payloads)))
		n.follow(traces)
		return nil
	}
	n.deps.Metrics.Refused.Inc()
	switch {
	case !errors.Is(err, raft.ErrProposalDropped):
		return err
	case n.raw.BasicStatus().LeadTransferee != raft.None:
		return errs.ErrNotLeader
	}
	return errs.ErrTooManyRequests
}

// refusal returns why nothing may be proposed in a term now. It measures the local log itself, because a small disk can
// fill up between two ticks.
func (n *Node) refusal(term uint64) error {
	switch {
	case n.role != raft.StateLeader || n.term != term || !n.leads() || n.handover.begun:
		return errs.ErrNotLeader
	case n.cluster.full || n.logBytes() >= n.logLimits().full:
		return errs.ErrTooManyRequests
	}
	return nil
}

// entriesOf makes an entry of each payload, with two allocations for all.
func entriesOf(payloads [][]byte) []*raftpb.Entry {
	rows, entries := make([]raftpb.Entry, len(payloads)), make([]*raftpb.Entry, len(payloads))
	for i, b := range payloads {
		rows[i].Data = b
		entries[i] = &rows[i]
	}
	return entries
}
