// Package admission limits the work in flight, and shares it fairly among users and their connections.
//
// The log and the stores work in order of arrival. A heavy client's backlog must therefore wait in the gateway,
// where the requests of other clients can pass it.
package admission

import (
	"container/list"
	"context"
	"sync"
)

// Limits configures a Queue. The first three limits have the unit of a request's cost.
type Limits struct {
	// Shared is the cost in flight at which requests start to wait. The last admitted request may exceed it.
	// If it is 0, a request waits only for those of its own connection, and Reserved must be unlimited.
	Shared int64
	// Reserved is additional capacity for connections that have at most Light in flight, including the new request.
	Reserved, Light int64
	// WaitingBytesMax limits the memory of waiting requests. A request is in excess if its connection already holds as
	// much as remains. One connection therefore stops at half of the limit, and leaves room for the others.
	WaitingBytesMax int64
	// WaitingBytesMin is the memory that a connection's waiting requests may hold, whatever the others hold.
	WaitingBytesMin int64
}

// Client identifies the sender of a request.
type Client struct{ User, Connection string }

// Queue admits waiting requests round-robin by user, then round-robin by connection, then in order of arrival.
// It is safe for concurrent use.
type Queue struct {
	mu               sync.Mutex
	limits           Limits
	shared, reserved int64 // cost in flight; requests wait only while shared is at its limit
	waitingBytes     int64
	connections      map[Client]*connection // with requests in flight or waiting
	users            map[string]*user       // with waiting requests
	turns            list.List              // of *user
}

type user struct {
	turn  *list.Element // in Queue.turns
	turns list.List     // of *connection
}

type connection struct {
	Client
	inflight, waitingBytes int64
	turn                   *list.Element // in user.turns
	waiting                list.List     // of *Ticket
}

// Ticket is a request's place in a Queue.
type Ticket struct {
	queue       *Queue
	conn        *connection
	cost, bytes int64
	excess      bool
	pool        *int64        // the counter that includes cost, while the request is in flight
	place       *list.Element // in connection.waiting, while the request waits
	admitted    chan struct{} // nil if Enter has admitted the request
}

// New returns an empty Queue.
func New(l Limits) *Queue {
	return &Queue{limits: l, connections: map[Client]*connection{}, users: map[string]*user{}}
}

// Enter admits or queues a request that has a positive cost and holds bytes of memory. The caller must release the Ticket.
func (q *Queue) Enter(client Client, cost, bytes int64) *Ticket {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := q.connections[client]
	if c == nil {
		c = &connection{Client: client}
	}
	t := &Ticket{queue: q, conn: c, cost: cost, bytes: bytes}
	switch {
	case q.shared < q.limits.Shared:
		t.admit(&q.shared)
	case c.turn == nil && c.inflight+cost <= q.limits.Light && q.reserved+cost <= q.limits.Reserved:
		t.admit(&q.reserved)
	default:
		t.excess = c.waitingBytes >= max(q.limits.WaitingBytesMax-q.waitingBytes, q.limits.WaitingBytesMin)
		q.push(t)
	}
	q.connections[client] = c
	return t
}

// Excess reports whether Enter has queued the request beyond the limit of memory. The caller may then keep the
// connection from adding requests.
func (t *Ticket) Excess() bool { return t.excess }

// Queued reports whether Enter has queued the request.
func (t *Ticket) Queued() bool { return t.admitted != nil }

// Wait waits until a queued request is admitted or ctx ends.
func (t *Ticket) Wait(ctx context.Context) error {
	select {
	case <-t.admitted:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release ends an admitted request or withdraws a waiting request. It ignores a nil or released Ticket.
func (t *Ticket) Release() {
	if t == nil {
		return
	}
	q, c := t.queue, t.conn
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case t.place != nil:
		q.remove(t)
	case t.pool != nil:
		*t.pool -= t.cost
		c.inflight -= t.cost
		t.pool = nil
	default:
		return
	}
	for q.limits.Shared == 0 && c.turn != nil && c.inflight < q.limits.Light {
		q.admitFirst(c, &q.reserved)
	}
	if c.inflight == 0 && c.turn == nil {
		delete(q.connections, c.Client)
	}
	q.admitWaiting()
}

// SetShared changes Limits.Shared, which must be positive before and after. Admitted requests stay in flight.
func (q *Queue) SetShared(shared int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limits.Shared = shared
	q.admitWaiting()
}

func (q *Queue) admitWaiting() {
	for q.shared < q.limits.Shared && q.turns.Len() > 0 {
		q.admitNext()
	}
}

func (t *Ticket) admit(pool *int64) {
	t.pool = pool
	*pool += t.cost
	t.conn.inflight += t.cost
}

func (q *Queue) admitNext() {
	u := q.turns.Front().Value.(*user)
	c := u.turns.Front().Value.(*connection)
	q.turns.MoveToBack(u.turn)
	u.turns.MoveToBack(c.turn)
	q.admitFirst(c, &q.shared)
}

func (q *Queue) admitFirst(c *connection, pool *int64) {
	t := c.waiting.Front().Value.(*Ticket)
	q.remove(t)
	t.admit(pool)
	close(t.admitted)
}

func (q *Queue) push(t *Ticket) {
	c, u := t.conn, q.users[t.conn.User]
	if u == nil {
		u = new(user)
		u.turn, q.users[c.User] = q.turns.PushBack(u), u
	}
	if c.turn == nil {
		c.turn = u.turns.PushBack(c)
	}
	t.place, t.admitted = c.waiting.PushBack(t), make(chan struct{})
	c.waitingBytes += t.bytes
	q.waitingBytes += t.bytes
}

func (q *Queue) remove(t *Ticket) {
	c, u := t.conn, q.users[t.conn.User]
	c.waiting.Remove(t.place)
	t.place = nil
	c.waitingBytes -= t.bytes
	q.waitingBytes -= t.bytes
	if c.waiting.Len() == 0 {
		u.turns.Remove(c.turn)
		c.turn = nil
	}
	if u.turns.Len() == 0 {
		q.turns.Remove(u.turn)
		delete(q.users, c.User)
	}
}
