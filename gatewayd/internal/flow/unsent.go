package flow

import (
	"container/list"
	"context"
	"log/slog"
	"sync"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// unsentBytesMin is the size from which responses are counted; a stream itself takes as much.
	unsentBytesMin = 16 << 10
	// smallBytesMax is the size up to which a response is small. It covers a value of the default maximum size.
	smallBytesMax = 2 << 20
	// allowanceBytes is how many bytes of small responses a connection may hold, whatever the other connections hold.
	allowanceBytes = 1 << 20
)

// Unsent limits the memory of responses that clients have not read. gRPC queues a unary response whole and keeps it
// for as long as the client likes. Unsent is safe for concurrent use.
//
// A connection gets another response while it holds less than what is left of BytesMax, so one connection stops at
// half. Three further rules keep clients that do not read from blocking the others:
//
//  1. Each connection has an allowance for small responses and for the responses to writes, while the Budget has room.
//  2. Connections without such a response take turns to exceed BytesMax by one. Such an overdraft ends when its
//     response is sent, or after overdraftTicks.
//  3. While BytesMax is exceeded, connections that accept no data are closed (stall.go).
type Unsent struct {
	BytesMax int64
	// WaitingBytesMax limits the memory of the calls that wait for room on a connection whose client does not read.
	WaitingBytesMax int64
	// Budget counts the total, and may lower the limit. It may be nil.
	Budget *Budget
	// Log reports closed connections.
	Log *slog.Logger

	mu           sync.Mutex
	total        int64                        // sum of the accounts' shares
	accounts     map[context.Context]*account // by listener.ConnContext
	httpAccounts map[string]*account          // by client address, while a request is in flight
	turns        list.List                    // of *pool with waiting claims
	overdraft    *Claim
	overdraftAge int  // in ticks
	fromBack     bool // the last expired overdraft went to the end of turns
	ticking      bool // a call of tick is scheduled
}

// account is the state of one connection.
type account struct {
	conn         *listener.Conn // nil for the loopback connection
	small, large pool
	copies       int64 // how often each byte of the pools is in memory, or will be before the client has it
	waitingBytes int64
	answerBytes  int64 // expected size of the response to a write that returns values
	requests     int   // HTTP requests in flight
	closed       bool

	sending      int   // responses that wait for the client
	sent         int   // responses that the client has taken or canceled
	refusing     bool  // a call was refused, and the client has taken no response since
	delivered    int64 // conn.Delivered at the last tick with unread responses
	stalledTicks int
}

// pool holds a connection's claims of one size class.
type pool struct {
	bytes   int64
	waiting list.List     // of *Claim
	turn    *list.Element // in Unsent.turns
}

func newAccount(ctx context.Context, copies int64) *account {
	return &account{conn: listener.ConnOf(ctx), copies: copies, answerBytes: allowanceBytes}
}

// accountLocked returns the account of a call's connection. For a JSON request, that is the HTTP connection.
// A client's own gRPC calls never use an HTTP account, because that account ends with the connection's JSON requests.
func (u *Unsent) accountLocked(ctx context.Context) *account {
	if len(u.httpAccounts) > 0 && listener.ConnOf(ctx) == nil {
		if a := u.httpAccounts[listener.ClientAddress(ctx)]; a != nil {
			return a
		}
	}
	conn := listener.ConnContext(ctx)
	if a := u.accounts[conn]; a != nil {
		return a
	}
	if u.accounts == nil {
		u.accounts = map[context.Context]*account{}
	}
	a := newAccount(ctx, 1)
	u.accounts[conn] = a
	// gRPC does not free the buffers that are queued on a connection when it closes.
	context.AfterFunc(conn, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.accounts, conn)
		u.closeLocked(a)
	})
	return a
}

// closeLocked stops counting the bytes of a.
func (u *Unsent) closeLocked(a *account) {
	u.total -= u.share(a)
	a.closed = true
	if u.overdraft != nil && u.overdraft.account == a {
		u.overdraft = nil
	}
	u.settleLocked()
}

// share is how much of a connection's bytes counts against the other connections. A large response can have any
// size, and must not use up their half.
func (u *Unsent) share(a *account) int64 {
	if a.closed {
		return 0
	}
	return a.copies*a.small.bytes + min(a.copies*a.large.bytes, u.BytesMax/2)
}

// setLocked changes the size of c, and the pool that counts it.
func (u *Unsent) setLocked(c *Claim, p *pool, bytes int64) {
	u.total -= u.share(c.account)
	c.pool.bytes -= c.bytes
	c.pool, c.bytes = p, bytes
	c.pool.bytes += c.bytes
	u.total += u.share(c.account)
}

// limitLocked returns BytesMax, or less while other uses leave less of the Budget.
func (u *Unsent) limitLocked() int64 { return min(u.BytesMax, u.Budget.setResponses(u.total)) }

// admitLocked reports whether the pool of c has room for c, which must be empty. It may give the overdraft to c.
func (u *Unsent) admitLocked(c *Claim) bool {
	switch a := c.account; {
	case a.closed:
		return false
	case a.held() < u.limitLocked()-u.total:
		return true
	case c.pool == &a.small && a.small.bytes < allowanceBytes && u.total < u.Budget.setResponses(u.total):
		return true
	case c.pool.bytes == 0 && u.overdraft == nil:
		u.overdraft, u.overdraftAge, c.granted = c, 0, true
		return true
	}
	return false
}

// settleLocked must follow each change of the counts. It grants the waiting claims that have room, round-robin by
// connection, and schedules a tick if one is needed.
func (u *Unsent) settleLocked() {
	for turn := u.turns.Front(); turn != nil; {
		p, next := turn.Value.(*pool), turn.Next()
		if c := p.waiting.Front().Value.(*Claim); u.admitLocked(c) {
			u.turns.MoveToBack(turn)
			u.dequeueLocked(c)
			c.granted = true
			u.setLocked(c, p, c.expectedLocked())
			close(c.ready)
			if next == nil {
				next = p.turn
			}
		}
		turn = next
	}
	u.Budget.setResponses(u.total)
	u.scheduleLocked()
}

func (u *Unsent) enqueueLocked(c *Claim) {
	c.place, c.ready = c.pool.waiting.PushBack(c), make(chan struct{})
	if c.pool.turn == nil {
		c.pool.turn = u.turns.PushBack(c.pool)
	}
}

func (u *Unsent) dequeueLocked(c *Claim) {
	c.pool.waiting.Remove(c.place)
	c.place = nil
	if c.pool.waiting.Len() == 0 {
		u.turns.Remove(c.pool.turn)
		c.pool.turn = nil
	}
}
