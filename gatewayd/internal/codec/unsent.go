package codec

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/mem"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/errs"
)

// unsentBytesMin is the size from which responses are counted; a stream itself takes as much.
const unsentBytesMin = 16 << 10

// Unsent limits the memory of large responses that clients have not read. gRPC queues a unary response whole and
// keeps it for as long as the client likes. Unsent is safe for concurrent use.
//
// Responses are counted per connection. A connection gets another large response only while it holds less than
// what is left of BytesMax. So one connection stops at half of BytesMax, and connections whose clients read
// their responses are still served.
type Unsent struct {
	BytesMax int64
	// WaitingBytesMax limits the memory of the calls in Wait by the same rule.
	WaitingBytesMax int64

	mu       sync.Mutex
	total    int64 // sum of the accounts' shares
	waiting  int64 // sum of the accounts' waiting bytes
	accounts map[context.Context]*account
	freed    chan struct{} // closed when total or an account shrinks; nil if no call waits
}

// account is the state of one connection.
type account struct {
	held, waiting int64
	closed        bool
	turn          chan struct{} // full while a call waits for room or builds its response
}

// Reserve counts r against the connection of the call ctx, until r is sent or dropped or the connection is closed.
// It returns false if r is large and the connection has reached its limit. A reserved response must be passed to
// gRPC, once.
func (u *Unsent) Reserve(ctx context.Context, r *Response) bool { return u.reserve(ctx, r, false) }

func (u *Unsent) reserve(ctx context.Context, r *Response, force bool) bool {
	var bytes int64
	for _, p := range r.Parts {
		bytes += int64(len(p))
	}
	if bytes < unsentBytesMin {
		return true
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	a := u.accountLocked(ctx)
	if !force && u.fullLocked(a) {
		return false
	}
	u.setLocked(a, a.held+bytes)
	r.receipt = &receipt{call: ctx, release: sync.OnceFunc(func() { u.release(a, bytes) })}
	return true
}

// Full reports whether the connection of the call ctx has reached its limit.
func (u *Unsent) Full(ctx context.Context) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.fullLocked(u.accountLocked(ctx))
}

// Wait waits until the connection of call has room for a response, or until limited ends. bytes is the memory of
// the waiting call. The caller must pass its response, or nil, to reserve, which lets the connection's next call proceed.
func (u *Unsent) Wait(call, limited context.Context, bytes int64) (reserve func(*Response), err error) {
	a, err := u.addWaiting(call, bytes)
	if err != nil {
		return nil, err
	}
	defer u.removeWaiting(a, bytes)
	select {
	case a.turn <- struct{}{}:
	case <-limited.Done():
		return nil, limited.Err()
	}
	for freed := u.whenFreed(a); freed != nil; freed = u.whenFreed(a) {
		select {
		case <-freed:
		case <-limited.Done():
			<-a.turn
			return nil, limited.Err()
		}
	}
	return func(r *Response) {
		if r != nil {
			u.reserve(call, r, true)
		}
		<-a.turn
	}, nil
}

func (u *Unsent) addWaiting(ctx context.Context, bytes int64) (*account, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	a := u.accountLocked(ctx)
	if a.waiting >= u.WaitingBytesMax-u.waiting {
		return nil, errs.ErrTooManyRequests
	}
	a.waiting += bytes
	u.waiting += bytes
	return a, nil
}

func (u *Unsent) removeWaiting(a *account, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	a.waiting -= bytes
	u.waiting -= bytes
}

// whenFreed returns nil if a has room, and otherwise a channel that is closed when that may have changed.
func (u *Unsent) whenFreed(a *account) <-chan struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.fullLocked(a) {
		return nil
	}
	if u.freed == nil {
		u.freed = make(chan struct{})
	}
	return u.freed
}

func (u *Unsent) fullLocked(a *account) bool { return a.held >= u.BytesMax-u.total }

func (u *Unsent) accountLocked(ctx context.Context) *account {
	conn := listener.ConnContext(ctx)
	if a := u.accounts[conn]; a != nil {
		return a
	}
	if u.accounts == nil {
		u.accounts = map[context.Context]*account{}
	}
	a := &account{turn: make(chan struct{}, 1)}
	u.accounts[conn] = a
	// gRPC does not free the buffers that are queued on a connection when it closes.
	context.AfterFunc(conn, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.setLocked(a, 0)
		a.closed = true
		delete(u.accounts, conn)
	})
	return a
}

func (u *Unsent) release(a *account, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !a.closed {
		u.setLocked(a, a.held-bytes)
	}
}

func (u *Unsent) setLocked(a *account, held int64) {
	if held < a.held && u.freed != nil {
		close(u.freed)
		u.freed = nil
	}
	u.total += u.share(held) - u.share(a.held)
	a.held = held
}

// share is how much of a connection's bytes counts against the other connections. The last reserved response can
// have any size, and must not use up their half.
func (u *Unsent) share(held int64) int64 { return min(held, u.BytesMax/2) }

// receipt wraps the last buffer of a counted response, and releases the response's bytes when gRPC is done with
// that buffer.
type receipt struct {
	mem.Buffer
	call    context.Context
	release func() // idempotent

	extraRefs atomic.Int32
	freed     atomic.Bool // at least once
}

// Ref implements mem.Buffer.
func (r *receipt) Ref() {
	r.extraRefs.Add(1)
	r.Buffer.Ref()
}

// Free implements mem.Buffer.
func (r *receipt) Free() {
	// If a call is canceled while gRPC queues its response, gRPC may drop the response and keep a reference. The
	// first Free comes after queuing and before a call ends normally, so a context error then means cancellation.
	canceled := !r.freed.Swap(true) && r.call.Err() != nil
	r.Buffer.Free()
	if r.extraRefs.Add(-1) < 0 || canceled {
		r.release()
	}
}
