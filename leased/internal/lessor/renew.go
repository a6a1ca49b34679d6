package lessor

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Kind is what a Request asks.
type Kind int

const (
	// Renew asks to extend leases; Result.TTLs has one per id.
	Renew Kind = iota
	// Remaining asks what is left; Result.Left and Result.TTLs have one per id.
	Remaining
	// All asks for every id; Result.IDs has them, the soonest to expire first.
	All
)

// Request is one question to the lessor.
type Request struct {
	Kind Kind
	IDs  []int64
	// ctx ends when nobody waits for the answer any more.
	ctx  context.Context
	done chan Result
}

// Result is the answer to a Request.
type Result struct {
	// TTLs are seconds as granted; 0 for a lease that does not exist.
	TTLs []int64
	// Left is the remaining time; -1 for a lease that does not exist.
	Left   []time.Duration
	listed []listed
	// Revision and Term are what the answer was based on.
	Revision int64
	Term     logid.Term
	Err      error
	// Contested is true while lessors keep deposing each other.
	Contested bool
}

type listed struct {
	id  int64
	due time.Duration
}

// IDs answers All. It sorts, which for many leases takes too long for the lessor's loop.
func (r *Result) IDs() []int64 {
	slices.SortFunc(r.listed, func(a, b listed) int { return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.id, b.id)) })
	ids := make([]int64, len(r.listed))
	for i, l := range r.listed {
		ids[i] = l.id
	}
	return ids
}

// renewals is what waits for an answer, oldest first: rounds whose read index
// was asked, then requests that arrived since.
type renewals struct {
	arrived []*Request
	rounds  []*round
	// deferred are the requests that the look-ahead could not serve. They wait for the feed without delaying others.
	deferred []*round
	asking   bool
	waiting  int // requests in all three
	// read is the last read index.
	read logid.ID
	// progressed is when the requests began to wait, a response was sent or the feed advanced, by the clock.
	progressed time.Duration
}

// round is the requests that one read index answers.
type round struct {
	requests []*Request
	asked    time.Duration // by the clock, not by the lessor's time
	indexed  bool
	read     logid.ID
	term     logid.Term
}

// onRequest takes a request, or refuses it.
func (m *machine) onRequest(r *Request) {
	switch {
	case !m.primary:
		m.emit(answer{r, Result{Err: errs.ErrNotPrimary}})
		return
	case m.renewal.waiting >= requestsMax:
		m.emit(answer{r, Result{Err: errs.ErrTooManyRequests}})
		return
	}
	if r.Kind == Renew {
		for _, id := range r.IDs {
			l := m.leases[id]
			if l != nil {
				m.maybeStart(l)
			}
			if l != nil && l.expiring != m.mine && l.queued.Due() < m.now+holdMax {
				m.due.Set(&l.queued, m.now+holdMax)
			}
		}
	}
	if m.renewal.waiting == 0 {
		m.renewal.progressed = m.real
	}
	m.renewal.arrived = append(m.renewal.arrived, r)
	m.renewal.waiting++
}

// maybeAsk asks one read index for all that arrived.
func (m *machine) maybeAsk() {
	r := &m.renewal
	if r.asking || len(r.arrived) == 0 {
		return
	}
	r.asking = true
	next := &round{requests: r.arrived, asked: m.real}
	r.arrived = nil
	r.rounds = append(r.rounds, next)
	m.refresh() // the position then usually arrives before the read index
	m.emit(ask{next})
}

// onIndex takes the answer for the last round that was asked.
func (m *machine) onIndex(asked *round, read logid.ID, term logid.Term, err error) {
	r := &m.renewal
	n := len(r.rounds)
	if n == 0 || r.rounds[n-1] != asked {
		return // a demotion has answered it
	}
	r.asking = false
	switch {
	case err == nil:
		asked.read, asked.term, asked.indexed = read, term, true
		r.read = read
	case errors.Is(err, context.DeadlineExceeded):
		r.rounds = r.rounds[:n-1]
		m.again(asked)
	default:
		r.rounds = r.rounds[:n-1]
		m.fail(asked.requests, err)
	}
}

// again puts a round's requests back, before those that arrived since, without
// the ones that nobody waits for.
func (m *machine) again(old *round) {
	kept := old.requests[:0]
	for _, q := range old.requests {
		if q.ctx.Err() == nil {
			kept = append(kept, q)
		} else {
			m.renewal.waiting--
		}
	}
	m.renewal.arrived = append(kept, m.renewal.arrived...)
}

// maybeAnswer responds to the rounds whose read index the feed or the look-ahead has reached, in order. A round needs a
// new read index if the feed is in another leadership, because the cluster may have abandoned the entries of the feed.
func (m *machine) maybeAnswer() {
	r := &m.renewal
	m.resumeDeferred()
	for ; len(r.rounds) > 0 && r.rounds[0].indexed; r.rounds = r.rounds[1:] {
		first := r.rounds[0]
		applied := m.reachedBy(first.read)
		if !applied {
			if m.want(first.read.Index); !m.previewed(first) {
				return
			}
		}
		switch {
		case m.real-first.asked > m.cfg.Grace, applied && !m.feed.at.Continues(first.read):
			m.takeBack()
			return
		case applied && m.cleared(first):
			for _, q := range first.requests {
				m.answer(q, first.term)
			}
		case applied || !m.answerAhead(first):
			return
		}
	}
	if len(r.deferred) > 0 {
		m.want(r.deferred[0].read.Index)
	}
}

// reachedBy reports whether the lease feed is at a read index or beyond it.
func (m *machine) reachedBy(read logid.ID) bool { return m.feed.current() && m.feed.at.Covers(read) }

// current reports whether the feed is open and has sent all its initial records.
func (f *feed) current() bool { return f.attached && f.complete && f.arriving == nil }

// maybePauseExpiry treats it as an outage if requests wait for a store that has applied nothing for outageMin. A client
// may send nothing until it has a response, and the gateways may hold back the renewals of other leases.
func (m *machine) maybePauseExpiry() {
	if r := &m.renewal; r.waiting > 0 && m.feed.at.Before(r.read) && m.real-r.progressed >= outageMin {
		m.expire.resume = m.real + returnPause
	}
}

// takeBack puts every round back to be asked afresh: from the last to the
// first, each before what is there already, so that the order stays.
func (m *machine) takeBack() {
	r := &m.renewal
	for n := len(r.rounds); n > 0; n-- {
		m.again(r.rounds[n-1])
	}
	r.rounds, r.asking = nil, false
}

// answer answers one request from what the feed shows.
func (m *machine) answer(q *Request, term logid.Term) {
	res := Result{Revision: m.feed.revision, Term: term, Contested: m.recentTakeovers() > takeoversMax}
	switch q.Kind {
	case Renew:
		res.TTLs = make([]int64, len(q.IDs))
		renewed := 0
		for i, id := range q.IDs {
			if res.TTLs[i] = m.renew(id); res.TTLs[i] > 0 {
				renewed++
			}
		}
		m.metrics.Renewals.Add(float64(renewed))
	case Remaining:
		for _, id := range q.IDs {
			left, ttl := m.left(id)
			res.Left, res.TTLs = append(res.Left, left), append(res.TTLs, ttl)
		}
	case All:
		res.listed = make([]listed, len(m.all))
		for i, l := range m.all {
			if res.listed[i] = (listed{l.id, l.queued.Due()}); l.started != m.mine {
				res.listed[i].due = m.inherited(l)
			}
		}
	}
	m.respond(q, res)
}

func (m *machine) respond(q *Request, res Result) {
	m.renewal.waiting--
	m.renewal.progressed = m.real
	m.emit(answer{q, res})
}

// renew extends a lease and returns its TTL, or 0.
func (m *machine) renew(id int64) int64 {
	l := m.leases[id]
	if l == nil || l.expiring == m.mine {
		return 0
	}
	m.extend(l, seconds(l.ttl))
	return l.ttl
}

// left is what remains of a lease: never negative while it exists, and never
// more than was granted, whatever grace it enjoys.
func (m *machine) left(id int64) (time.Duration, int64) {
	l := m.leases[id]
	if l == nil {
		return -1, 0
	}
	if l.expiring == m.mine {
		return 0, l.ttl
	}
	m.maybeStart(l)
	return min(max(l.queued.Due()-m.now, 0), seconds(l.ttl)), l.ttl
}

func (m *machine) fail(requests []*Request, err error) {
	for _, q := range requests {
		m.renewal.waiting--
		m.emit(answer{q, Result{Err: err}})
	}
}

// failAll answers everything that waits with an error.
func (m *machine) failAll(err error) {
	for _, r := range slices.Concat(m.renewal.deferred, m.renewal.rounds) {
		m.fail(r.requests, err)
	}
	m.fail(m.renewal.arrived, err)
	m.renewal = renewals{}
}
