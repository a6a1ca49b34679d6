package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/pace"
)

// The package comment explains why the read indexes of this file are safe.

// Limits of read indexes.
const (
	// readRetry is how long the newest attempt may stay unanswered before the next one is sent.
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

// ReadResult is the result of a request for a read index.
type ReadResult struct {
	Point ReadPoint
	Err   error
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

// StartReadIndex is like ReadIndex, but does not wait. Unless it returns an error, the node sends one value to results,
// which must have room for it. The successful results arrive in the order of the calls. No result arrives after Stopped
// is closed.
func (n *Node) StartReadIndex(ctx context.Context, results chan<- ReadResult) error {
	return n.do(ctx, func() { n.onReadAsk(results, false) })
}

func (n *Node) readIndex(ctx context.Context, leaderOnly bool) (ReadPoint, error) {
	results := make(chan ReadResult, 1)
	err := n.do(ctx, func() { n.onReadAsk(results, leaderOnly) })
	if err != nil {
		return ReadPoint{}, err
	}
	select {
	case result := <-results:
		return result.Point, result.Err
	case <-n.stopped:
		return ReadPoint{}, errStopped
	case <-ctx.Done():
		return ReadPoint{}, ctx.Err()
	}
}

// readRound is a round in flight.
type readRound struct {
	first     uint64 // the context of the attempt that started the round
	startedAt time.Duration
	requests  int // that arrived between the start of the previous round and the start of this one
}

// readRounds holds the requests for read indexes, and the rounds in flight.
type readRounds struct {
	// The requests were accepted in this term and under this leader, and fail when either changes.
	term, lead uint64

	// requests and inFlight are ordered by age. The newest requests, whose number is waiting, belong to no round yet.
	requests []chan<- ReadResult
	waiting  int
	inFlight []readRound
	overlap  pace.Overlap

	// last is the context of the newest attempt, which was sent ticks ago. The contexts count up from a random
	// number, so that a late response to an earlier run of this member matches no round.
	last  uint64
	ticks int

	// quickest lists the voters that were first to acknowledge the heartbeat whose context is polled. That
	// heartbeat went to all followers. Each tick clears both fields.
	quickest []uint64
	polled   []byte
}

func (r *readRounds) onTick() {
	r.ticks++
	r.quickest, r.polled = r.quickest[:0], nil
}

func (n *Node) onReadAsk(results chan<- ReadResult, leaderOnly bool) {
	n.deps.Metrics.Reads.Inc()
	switch {
	case n.lead == raft.None, leaderOnly && n.role != raft.StateLeader:
		results <- ReadResult{Err: errs.ErrNotLeader}
	case n.reads.waiting >= readAsksMax:
		results <- ReadResult{Err: errs.ErrTooManyRequests}
	default:
		n.reads.requests = append(n.reads.requests, results)
		n.reads.waiting++
	}
}

// maybeAskRead starts a round for all waiting requests if the rounds in flight allow it. If the round only has to wait
// for its turn, maybeAskRead sets the timer readDue. It also sends a new attempt if the newest one is overdue.
func (n *Node) maybeAskRead() {
	r := &n.reads
	if n.knownLeader() == raft.None {
		return // invariant 4
	}
	if r.waiting > 0 && len(r.inFlight) < r.overlap.Limit() {
		now := n.deps.Clock.Now()
		delay := r.overlap.Delay(now, len(r.inFlight))
		if delay == 0 {
			n.startReadRound(now)
			return
		}
		n.readDue.Reset(delay)
	}
	if len(r.inFlight) > 0 && time.Duration(r.ticks)*n.cfg.Tick >= readRetry {
		n.sendReadAttempt()
	}
}

func (n *Node) startReadRound(now time.Duration) {
	r := &n.reads
	r.inFlight = append(r.inFlight, readRound{first: r.last + 1, startedAt: now, requests: r.waiting})
	r.waiting = 0
	r.overlap.Started(now)
	n.deps.Metrics.ReadRounds.Inc()
	n.sendReadAttempt()
}

// sendReadAttempt requests a read index with a new context.
func (n *Node) sendReadAttempt() {
	r := &n.reads
	r.last++
	r.ticks = 0
	attempt := binary.BigEndian.AppendUint64(nil, r.last)
	if n.role == raft.StateLeader {
		n.raw.ReadIndex(attempt)
		return
	}
	// Raft would send this message without a term.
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
	if m.GetTerm() == n.reads.term && len(m.Entries) == 1 {
		n.onReadState(raft.ReadState{Index: m.GetIndex(), RequestCtx: m.Entries[0].Data})
	}
}

// onReadState handles the response to an attempt. It answers the rounds that had started when the attempt was sent, even
// if their own responses were lost. It answers no later round (invariant 5).
func (n *Node) onReadState(rs raft.ReadState) {
	r := &n.reads
	if len(rs.RequestCtx) != 8 {
		return
	}
	attempt := binary.BigEndian.Uint64(rs.RequestCtx)
	if len(r.inFlight) == 0 || attempt < r.inFlight[0].first || attempt > r.last {
		return
	}
	rounds, requests := 0, 0
	for _, round := range r.inFlight {
		if round.first > attempt {
			break
		}
		rounds++
		requests += round.requests
	}
	// The index covers the leader's first entry, so its term is the leader's.
	point := ReadPoint{logid.Index(rs.Index), logid.Term(r.term)}
	for _, results := range r.requests[:requests] {
		results <- ReadResult{Point: point}
	}
	r.overlap.Finished(r.inFlight[rounds-1].startedAt, n.deps.Clock.Now())
	r.requests = slices.Delete(r.requests, 0, requests)
	r.inFlight = slices.Delete(r.inFlight, 0, rounds)
}

// skipsHeartbeat reports whether a heartbeat can be dropped because quicker followers will confirm its read
// index. Each tick sends heartbeats to all followers and starts a new ranking. A follower that stops
// responding can therefore delay a read until the next tick at most.
func (n *Node) skipsHeartbeat(m *raftpb.Message) bool {
	r := &n.reads
	if len(m.Context) == 0 {
		return false
	}
	if len(r.quickest) == 0 || len(r.quickest)+1 < quorum(len(n.conf.GetVoters())) {
		if r.polled == nil { // a later round can start before the responses arrive
			r.polled = m.Context
		}
		return false
	}
	return !slices.Contains(r.quickest, m.GetTo())
}

// rankFollower records the sender of a heartbeat response, if it is among the first to complete a quorum.
func (n *Node) rankFollower(m *raftpb.Message) {
	r, voters := &n.reads, n.conf.GetVoters()
	if r.polled != nil && bytes.Equal(m.Context, r.polled) && len(r.quickest)+1 < quorum(len(voters)) &&
		slices.Contains(voters, m.GetFrom()) && !slices.Contains(r.quickest, m.GetFrom()) {
		r.quickest = append(r.quickest, m.GetFrom())
	}
}

// failOutdatedReads fails all requests if the term or the leader has changed since they were accepted.
func (n *Node) failOutdatedReads() {
	r := &n.reads
	if r.term == n.term && r.lead == n.lead {
		return
	}
	for _, results := range r.requests {
		results <- ReadResult{Err: errs.ErrNotLeader}
	}
	*r = readRounds{term: n.term, lead: n.lead, last: r.last}
}
