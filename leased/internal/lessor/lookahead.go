package lessor

import (
	"context"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// lookaheadAfter is how long a round waits for the feed before the lessor requests a look-ahead.
const lookaheadAfter = 20 * time.Millisecond

// lookahead is the store's preview of the entries that are committed but not applied.
type lookahead struct {
	// through is the last previewed position.
	through logid.ID
	// claim and leases have the indexes of the last previewed commands of each kind. A command is still pending if its
	// index is beyond the feed's.
	claim  logid.Index
	leases map[int64]pendingLease

	// due is when the oldest round needs a look-ahead, by the clock. requestedAt is the feed's index at the last
	// request, and request is true until that request has been sent.
	due         time.Duration
	requestedAt logid.Index
	request     bool
}

type pendingLease struct{ grant, revoke, maybeRevoke logid.Index }

// onFeed takes the preview from a message of the feed.
func (a *lookahead) onFeed(c *storepb.LeaseChanges) {
	if logid.Index(c.At.GetIndex()) >= a.through.Index {
		a.leases = nil
	}
	if c.Previewed == nil {
		return
	}
	if a.through = logid.FromProto(c.Previewed); a.leases == nil {
		a.leases = make(map[int64]pendingLease)
	}
	for _, change := range c.Pending {
		p, index := a.leases[change.Id], logid.Index(change.Index)
		switch change.Op {
		case storepb.PendingChange_CLAIM:
			a.claim = index
		case storepb.PendingChange_GRANT:
			p.grant = index
		case storepb.PendingChange_REVOKE:
			p.revoke = index
		default:
			p.maybeRevoke = index
		}
		a.leases[change.Id] = p
	}
}

// previewed reports whether the look-ahead includes the read index of a round. If not, it requests a look-ahead once
// the round has waited for lookaheadAfter.
func (m *machine) previewed(r *round) bool {
	a := &m.ahead
	if !m.feed.current() {
		return false
	}
	if a.through.Continues(r.read) {
		return true
	}
	if a.due = r.asked + lookaheadAfter; m.real >= a.due {
		m.requestLookahead()
	}
	return false
}

// requestLookahead requests a look-ahead, at most once at each position of the feed.
func (m *machine) requestLookahead() {
	if a := &m.ahead; a.requestedAt != m.feed.at.Index {
		a.requestedAt, a.request = m.feed.at.Index, true
	}
}

// answerAhead responds to the renewals of a round from the feed and the look-ahead, and defers the other requests.
// It does nothing and returns false if the result for some lease is unknown until the store has applied more.
func (m *machine) answerAhead(r *round) bool {
	if m.ahead.claim > m.feed.at.Index {
		m.fail(r.requests, errs.ErrNotPrimary)
		return true
	}
	unknown := func(id int64) bool { _, known := m.ttlAhead(id); return !known }
	if slices.ContainsFunc(r.requests, func(q *Request) bool { return q.Kind == Renew && slices.ContainsFunc(q.IDs, unknown) }) {
		return false
	}
	var later []*Request
	var unrenewed []int64
	for _, q := range r.requests {
		if q.Kind != Renew {
			later = append(later, q)
			continue
		}
		res := Result{Revision: m.feed.revision, Term: r.term, TTLs: make([]int64, len(q.IDs))}
		for i, id := range q.IDs {
			if res.TTLs[i], _ = m.ttlAhead(id); res.TTLs[i] == 0 {
				continue
			}
			if l := m.leases[id]; m.hasCheckpoint(l) {
				unrenewed = append(unrenewed, id)
			} else {
				m.extend(l, seconds(l.ttl))
				m.metrics.Renewals.Inc()
			}
		}
		m.respond(q, res)
	}
	if len(unrenewed) > 0 { // nobody waits for this request, which counts towards requestsMax like any other
		later = append(later, &Request{Kind: Renew, IDs: unrenewed, ctx: context.Background(), done: make(chan Result, 1)})
		m.renewal.waiting++
	}
	if len(later) > 0 {
		m.renewal.deferred = append(m.renewal.deferred, &round{requests: later, read: r.read})
	}
	return true
}

// ttlAhead returns the TTL with which a renewal can be acknowledged before the pending commands are applied.
func (m *machine) ttlAhead(id int64) (ttl int64, known bool) {
	l, p, at := m.leases[id], m.ahead.leases[id], m.feed.at.Index
	switch {
	case l == nil || l.expiring == m.mine || p.revoke > at:
		return 0, p.grant <= at
	case p.maybeRevoke > at:
		return 0, false
	case m.hasCheckpoint(l):
		// The checkpoint cannot be cleared now. The response repeats what is left of the previous acknowledgement.
		left := int64((l.promised - m.now) / time.Second)
		return left, l.started == m.mine && left > 0
	}
	return l.ttl, true
}

// resumeDeferred asks again for the deferred requests whose read index the feed has reached.
func (m *machine) resumeDeferred() {
	for r := &m.renewal; len(r.deferred) > 0 && m.reachedBy(r.deferred[0].read); r.deferred = r.deferred[1:] {
		m.again(r.deferred[0])
	}
}
