package lessor

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// world is one log, the lessors of three members, and time that passes when it is
// told to. Nothing in it is random: whoever wants that gives it a delay.
type world struct {
	t   testing.TB
	now time.Duration

	log    []*storepb.LeaseChanges
	leases map[int64]*storepb.LeaseChange
	claim  uint64
	owner  uint64
	leader uint64
	term   logid.Term

	nodes  []*node
	events []event
	// held: no command reaches the log.
	held bool
	// previews is true if slow stores serve look-aheads. pending has the changes that they report, by index.
	previews bool
	pending  map[uint64]*storepb.PendingChange

	// delay is how long something takes that takes most at worst, and lost
	// tells whether a message is.
	delay func(most time.Duration) time.Duration
	lost  func() bool
	// onExpire is told of a lease before it goes, onCommit of how each command
	// ended, and onAnswer of what a lessor answers.
	onExpire func(*storepb.LeaseChange)
	onCommit func(propose, error)
	onAnswer func(answer)
}

// node is one member's lessor.
type node struct {
	*machine
	asleep bool
	cut    bool // from everybody: a partition
	slow   bool // its store applies nothing
	next   int  // of the log, in its feed
	inbox  []func(*machine)
}

type event struct {
	at time.Duration
	do func()
}

// worldStep is what passes at once.
const worldStep = 50 * time.Millisecond

func newWorld(t testing.TB, c Config) *world {
	w := &world{
		t: t, leader: 1, term: 1, leases: make(map[int64]*storepb.LeaseChange), pending: make(map[uint64]*storepb.PendingChange),
		delay: func(time.Duration) time.Duration { return 0 }, lost: func() bool { return false },
		onExpire: func(*storepb.LeaseChange) {}, onCommit: func(propose, error) {}, onAnswer: func(answer) {},
	}
	for id := uint64(1); id <= 3; id++ {
		n := &node{machine: newMachine(c, testMetrics())}
		n.onFeedOpen(id)
		n.onFeed(&storepb.LeaseChanges{At: &logpb.LogID{Epoch: 1}, Complete: true})
		w.nodes = append(w.nodes, n)
	}
	return w
}

func (w *world) later(d time.Duration, do func()) {
	w.events = append(w.events, event{w.now + d, do})
}

// append applies one command at the end of the log.
func (w *world) append(changes ...*storepb.LeaseChange) uint64 {
	index := uint64(len(w.log) + 1)
	w.log = append(w.log, &storepb.LeaseChanges{
		At: &logpb.LogID{Epoch: 1, Index: index, Term: uint64(w.term)}, Changes: changes, Claim: w.claim, ClaimMember: w.owner,
	})
	return index
}

// commit applies a lessor's proposal, as stores do.
func (w *world) commit(p propose) (uint64, error) {
	changes, err := w.apply(p)
	w.onCommit(p, err)
	index := w.append(changes...)
	if p.kind == logpb.Command_LESSOR_CLAIM {
		w.pending[index] = &storepb.PendingChange{Op: storepb.PendingChange_CLAIM, Index: index}
	}
	return index, err
}

func (w *world) apply(p propose) (changes []*storepb.LeaseChange, err error) {
	switch body := p.body.(type) {
	case *logpb.LessorClaim:
		if body.Expected != w.claim {
			return nil, errs.ErrStaleClaim
		}
		w.claim, w.owner = uint64(len(w.log)+1), body.Member
	case *logpb.LeaseExpire:
		if body.Claim != w.claim {
			return nil, errs.ErrStaleClaim
		}
		for _, f := range body.Leases {
			if l := w.leases[f.Id]; l != nil && l.GrantIndex == f.GrantIndex {
				w.onExpire(l)
				changes = append(changes, w.gone(l))
			}
		}
	case *logpb.LeaseCheckpoint:
		if body.Claim != w.claim {
			return nil, errs.ErrStaleClaim
		}
		for _, r := range body.Leases {
			if l := w.leases[r.Lease.Id]; l != nil && l.GrantIndex == r.Lease.GrantIndex {
				changed := &storepb.LeaseChange{Op: storepb.LeaseChange_CHECKPOINTED, Id: l.Id, GrantIndex: l.GrantIndex, Ttl: l.Ttl, Remaining: r.Seconds}
				w.leases[l.Id] = changed
				changes = append(changes, changed)
			}
		}
	}
	return changes, nil
}

func (w *world) gone(l *storepb.LeaseChange) *storepb.LeaseChange {
	delete(w.leases, l.Id)
	return &storepb.LeaseChange{Op: storepb.LeaseChange_REVOKED, Id: l.Id, GrantIndex: l.GrantIndex}
}

// grant and revoke are clients' commands. They pass whatever is on its way.
func (w *world) grant(id, ttl int64) {
	l := &storepb.LeaseChange{Op: storepb.LeaseChange_GRANTED, Id: id, GrantIndex: uint64(len(w.log) + 1), Ttl: ttl}
	w.leases[id] = l
	w.pending[l.GrantIndex] = &storepb.PendingChange{Op: storepb.PendingChange_GRANT, Id: id, Index: w.append(l)}
}

func (w *world) revoke(id int64) {
	index := w.append(w.gone(w.leases[id]))
	w.pending[index] = &storepb.PendingChange{Op: storepb.PendingChange_REVOKE, Id: id, Index: index}
}

// ids are those of the leases that exist, in order.
func (w *world) ids() []int64 {
	ids := make([]int64, 0, len(w.leases))
	for id := range w.leases {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// renew sends a keep-alive to a lessor, primary or not.
func (w *world) renew(n *node, ids ...int64) *Request {
	q := &Request{Kind: Renew, IDs: ids, ctx: context.Background(), done: make(chan Result, 1)}
	n.inbox = append(n.inbox, func(m *machine) { m.onRequest(q) })
	return q
}

// reopen starts a node's feed with the records of now.
func (w *world) reopen(n *node) {
	first := &storepb.LeaseChanges{At: &logpb.LogID{Epoch: 1, Index: uint64(len(w.log))}, Complete: true, Claim: w.claim, ClaimMember: w.owner}
	for _, id := range w.ids() {
		first.Changes = append(first.Changes, w.leases[id])
	}
	n.next = len(w.log)
	n.inbox = append(n.inbox, func(m *machine) {
		m.onFeedOpen(m.self)
		m.onFeed(first)
	})
}

// restart puts a lessor that knows nothing in a node's place.
func (w *world) restart(n *node) {
	self := n.self
	n.machine, n.inbox = newMachine(n.cfg, testMetrics()), nil
	n.self, n.real = self, w.now
	w.reopen(n)
}

// step lets time pass, and then everybody who is awake.
func (w *world) step() {
	w.now += worldStep
	due := w.events
	w.events = nil
	for _, e := range due {
		if e.at <= w.now {
			e.do()
		} else {
			w.events = append(w.events, e)
		}
	}
	for _, n := range w.nodes {
		w.feed(n)
		w.preview(n)
		w.pass(n)
	}
}

// feed gives a node what its store has applied.
func (w *world) feed(n *node) {
	for ; !n.slow && !n.cut && n.next < len(w.log); n.next++ {
		c := w.log[n.next]
		n.inbox = append(n.inbox, func(m *machine) {
			if m.feed.attached {
				m.onFeed(c)
			}
		})
	}
}

// preview gives a node with a slow store the look-ahead that it has requested.
func (w *world) preview(n *node) {
	if !w.previews || !n.slow || n.cut || n.next == 0 || n.next == len(w.log) || n.ahead.requestedAt != logid.Index(n.next) {
		return
	}
	at := w.log[n.next-1]
	c := &storepb.LeaseChanges{At: at.At, Claim: at.Claim, ClaimMember: at.ClaimMember, Previewed: w.log[len(w.log)-1].At}
	for index := n.next + 1; index <= len(w.log); index++ {
		if p := w.pending[uint64(index)]; p != nil {
			c.Pending = append(c.Pending, p)
		}
	}
	n.inbox = append(n.inbox, func(m *machine) {
		if m.feed.attached {
			m.onFeed(c)
		}
	})
}

// pass is one pass of a node's loop.
func (w *world) pass(n *node) {
	if n.asleep {
		return
	}
	n.advance(w.now)
	for _, message := range n.inbox {
		message(n.machine)
	}
	n.inbox = n.inbox[:0]
	n.onView(view{led: w.leads(n), leader: w.leader, term: w.term, rank: int(n.self) - 1})
	n.step()
	n.check()
	for _, e := range n.take() {
		w.execute(n, e)
	}
}

// leads tells whether a node reaches somebody who leads.
func (w *world) leads(n *node) bool { return w.leader != 0 && !n.cut }

func (w *world) execute(n *node, e effect) {
	switch e := e.(type) {
	case answer:
		w.onAnswer(e)
	case propose:
		w.propose(n, e)
	case ask:
		w.later(w.delay(time.Second), func() { w.ask(n, e.round) })
	case probe:
		w.later(w.delay(time.Second), func() { w.probe(n, w.nodes[e.member-1]) })
	}
}

func (w *world) probe(n, other *node) {
	var status *leasepb.Status
	if !other.asleep && !other.cut && !n.cut && !w.lost() {
		status = other.status()
	}
	n.inbox = append(n.inbox, func(m *machine) { m.onProbed(other.self, status) })
}

func (w *world) propose(n *node, p propose) {
	w.later(w.delay(3*time.Second), func() {
		unreachable := !w.leads(n) || w.held
		switch {
		case unreachable && w.lost():
			n.inbox = append(n.inbox, func(m *machine) { p.done(m, 0, context.DeadlineExceeded) })
		case unreachable:
			w.propose(n, p)
		default:
			index, err := w.commit(p)
			if w.lost() {
				index, err = 0, context.DeadlineExceeded // in doubt, though it was applied
			}
			w.later(w.delay(2*time.Second), func() {
				n.inbox = append(n.inbox, func(m *machine) { p.done(m, index, err) })
			})
		}
	})
}

func (w *world) ask(n *node, r *round) {
	if !w.leads(n) {
		w.later(100*time.Millisecond, func() { w.ask(n, r) })
		return
	}
	read, term := logid.ID{Epoch: 1, Index: logid.Index(len(w.log))}, w.term
	w.later(w.delay(time.Second), func() {
		n.inbox = append(n.inbox, func(m *machine) { m.onIndex(r, read, term, nil) })
	})
}
