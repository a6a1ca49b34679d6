package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
)

// The package comment explains why the read indexes of this file are safe.

// Limits of read indexes.
const (
	// readRetry is how long a round may stay unanswered before its request is sent again.
	readRetry = 500 * time.Millisecond
	// readAsksMax bounds the requests that wait for the next round.
	readAsksMax = 10_000
)

// ReadPoint is where a linearizable read may be served: by whoever has applied
// the index.
type ReadPoint struct {
	Index logid.Index
	Term  logid.Term // the leader's, and the entry's at Index
}

type readAsk struct{ done chan readAnswer }

type readAnswer struct {
	point ReadPoint
	err   error
}

// ReadIndex returns a point that covers everything acknowledged before the call. A follower or a learner
// obtains it from the leader. The error is ErrNotLeader if the member knows no leader, or if the leader
// changes before it has answered.
func (n *Node) ReadIndex(ctx context.Context) (ReadPoint, error) {
	return n.readIndex(ctx, false)
}

// LeaderReadIndex is like ReadIndex, but returns ErrNotLeader unless this member is the leader.
func (n *Node) LeaderReadIndex(ctx context.Context) (ReadPoint, error) {
	return n.readIndex(ctx, true)
}

func (n *Node) readIndex(ctx context.Context, leaderOnly bool) (ReadPoint, error) {
	ask := &readAsk{make(chan readAnswer, 1)}
	if err := n.do(ctx, func() { n.onReadAsk(ask, leaderOnly) }); err != nil {
		return ReadPoint{}, err
	}
	select {
	case a := <-ask.done:
		return a.point, a.err
	case <-n.stopped:
		return ReadPoint{}, errStopped
	case <-ctx.Done():
		return ReadPoint{}, ctx.Err()
	}
}

// readRound holds the requests that share the read index in flight, and those that wait for the next one.
type readRound struct {
	// The requests were accepted in this term and under this leader, and fail when either changes.
	term, lead uint64

	waiting []*readAsk
	out     []*readAsk // empty if no round is in flight
	ticks   int        // since the last attempt

	// first and last are the contexts of the round's attempts. They count up from a random number, so that
	// a late response to an earlier run of this member matches no round.
	first, last uint64

	// quickest lists the voters that were first to acknowledge the heartbeat whose context is polled. That
	// heartbeat went to all followers. Each tick clears both fields.
	quickest []uint64
	polled   []byte
}

func (r *readRound) onTick() {
	r.ticks++
	r.quickest, r.polled = r.quickest[:0], nil
}

func (n *Node) onReadAsk(a *readAsk, leaderOnly bool) {
	n.deps.Metrics.Reads.Inc()
	switch {
	case n.lead == raft.None, leaderOnly && n.role != raft.StateLeader:
		a.done <- readAnswer{err: errs.ErrNotLeader}
	case len(n.round.waiting) >= readAsksMax:
		a.done <- readAnswer{err: errs.ErrTooManyRequests}
	default:
		n.round.waiting = append(n.round.waiting, a)
	}
}

// maybeAskRead starts a round for all waiting requests, or repeats the request of the round in flight.
func (n *Node) maybeAskRead() {
	r := &n.round
	if n.knownLeader() == raft.None {
		return // invariant 4
	}
	switch {
	case len(r.out) == 0 && len(r.waiting) > 0:
		r.out, r.waiting = r.waiting, r.out[:0]
		r.first = r.last + 1
		n.deps.Metrics.ReadRounds.Inc()
	case len(r.out) > 0 && time.Duration(r.ticks)*n.cfg.Tick >= readRetry:
	default:
		return
	}
	r.last++
	r.ticks = 0
	attempt := binary.BigEndian.AppendUint64(nil, r.last)
	if n.role == raft.StateLeader {
		n.raw.ReadIndex(attempt)
		return
	}
	// Raft would send this message without a term. A leader of release 0.1.0 passes it to Raft, which
	// responds after a round of heartbeats.
	n.deps.Sender.Send([]*raftpb.Message{{
		Type: raftpb.MsgReadIndex.Enum(), From: &n.cfg.ID.Member, To: new(n.lead), Term: new(n.term),
		Entries: []*raftpb.Entry{{Data: attempt}},
	}})
}

// onReadRequest handles another member's request for a read index. It drops a request that this member
// cannot answer, because the sender repeats the request or learns of a new leader.
func (n *Node) onReadRequest(m *raftpb.Message) {
	status, lead := n.raw.BasicStatus(), n.leadership.Load()
	if lead == nil || status.RaftState != raft.StateLeader || status.GetTerm() != lead.Term || m.GetTerm() != lead.Term || len(m.Entries) != 1 {
		return
	}
	voters := n.conf.GetVoters()
	if quorum(len(voters)) > 2 || !slices.Contains(voters, m.GetFrom()) || !slices.Contains(voters, n.cfg.ID.Member) {
		n.step(m) // Raft confirms the term with a round of heartbeats
		return
	}
	n.deps.Sender.Send([]*raftpb.Message{{
		Type: raftpb.MsgReadIndexResp.Enum(), From: &n.cfg.ID.Member, To: m.From, Term: m.Term,
		Index: new(status.GetCommit()), Entries: m.Entries,
	}})
}

// onReadResponse handles the leader's response to a request of this member.
func (n *Node) onReadResponse(m *raftpb.Message) {
	if m.GetTerm() == n.round.term && len(m.Entries) == 1 {
		n.onReadState(raft.ReadState{Index: m.GetIndex(), RequestCtx: m.Entries[0].Data})
	}
}

// onReadState answers the round. The response to any of its attempts is sufficient, because each attempt
// was sent after all requests of the round had arrived.
func (n *Node) onReadState(rs raft.ReadState) {
	r := &n.round
	if len(rs.RequestCtx) != 8 {
		return
	}
	if attempt := binary.BigEndian.Uint64(rs.RequestCtx); attempt < r.first || attempt > r.last {
		return
	}
	// The index covers the leader's first entry, so its term is the leader's.
	point := ReadPoint{logid.Index(rs.Index), logid.Term(r.term)}
	for i, a := range r.out {
		a.done <- readAnswer{point: point}
		r.out[i] = nil
	}
	r.out = r.out[:0]
}

// skipsHeartbeat reports whether a heartbeat can be dropped because quicker followers will confirm its read
// index. Each tick sends heartbeats to all followers and starts a new ranking. A follower that stops
// responding can therefore delay a read until the next tick at most.
func (n *Node) skipsHeartbeat(m *raftpb.Message) bool {
	r := &n.round
	if len(m.Context) == 0 {
		return false
	}
	if len(r.quickest) == 0 || len(r.quickest)+1 < quorum(len(n.conf.GetVoters())) {
		r.polled = m.Context
		return false
	}
	return !slices.Contains(r.quickest, m.GetTo())
}

// rankFollower records the sender of a heartbeat response, if it is among the first to complete a quorum.
func (n *Node) rankFollower(m *raftpb.Message) {
	r, voters := &n.round, n.conf.GetVoters()
	if r.polled != nil && bytes.Equal(m.Context, r.polled) && len(r.quickest)+1 < quorum(len(voters)) &&
		slices.Contains(voters, m.GetFrom()) && !slices.Contains(r.quickest, m.GetFrom()) {
		r.quickest = append(r.quickest, m.GetFrom())
	}
}

// failOutdatedReads fails all requests if the term or the leader has changed since they were accepted.
func (n *Node) failOutdatedReads() {
	r := &n.round
	if r.term == n.term && r.lead == n.lead {
		return
	}
	for _, a := range slices.Concat(r.out, r.waiting) {
		a.done <- readAnswer{err: errs.ErrNotLeader}
	}
	*r = readRound{term: n.term, lead: n.lead, last: r.last}
}
