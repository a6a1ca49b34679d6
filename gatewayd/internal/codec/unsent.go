package codec

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/mem"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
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

	mu       sync.Mutex
	total    int64 // sum of the accounts' shares
	accounts map[context.Context]int64
}

// Reserve counts r against the connection of the call ctx, until r is sent or dropped or the connection is closed.
// It returns false if r is large and the connection has reached its limit. A reserved response must be passed to
// gRPC, once.
func (u *Unsent) Reserve(ctx context.Context, r *Response) bool {
	var bytes int64
	for _, p := range r.Parts {
		bytes += int64(len(p))
	}
	if bytes < unsentBytesMin {
		return true
	}
	conn := listener.ConnContext(ctx)
	u.mu.Lock()
	defer u.mu.Unlock()
	held, known := u.accounts[conn]
	if held >= u.BytesMax-u.total {
		return false
	}
	if !known {
		if u.accounts == nil {
			u.accounts = map[context.Context]int64{}
		}
		// gRPC does not free the buffers that are queued on a connection when it closes.
		context.AfterFunc(conn, func() { u.closeAccount(conn) })
	}
	u.setLocked(conn, held+bytes)
	r.receipt = &receipt{call: ctx, release: sync.OnceFunc(func() { u.release(conn, bytes) })}
	return true
}

func (u *Unsent) release(conn context.Context, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if held, open := u.accounts[conn]; open {
		u.setLocked(conn, held-bytes)
	}
}

func (u *Unsent) closeAccount(conn context.Context) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.setLocked(conn, 0)
	delete(u.accounts, conn)
}

func (u *Unsent) setLocked(conn context.Context, held int64) {
	u.total += u.share(held) - u.share(u.accounts[conn])
	u.accounts[conn] = held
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
