package flow

import (
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quartet-kv/quartet/gatewayd/internal/admission"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// kind is a use of the Budget.
type kind int

const (
	// calls are those that end by themselves, with their requests.
	calls kind = iota
	// streams are the calls that may stay open for ever, and their watchers.
	streams
	// backlog is the messages of streams that clients have not read.
	backlog
	// reserve is for one small call and one keep-alive stream of each connection, if their own kind has no room.
	reserve
	// uploads are the large requests that have a turn.
	uploads
	// responses is the total of Unsent.
	responses
	kinds
)

// charges are bytes by kind.
type charges [kinds]int64

const (
	// budgetBytesMin leaves room for about a thousand calls with the smallest memory budget.
	budgetBytesMin = 32 << 20
	// fairness is how many times the remaining room of a kind one connection may hold. A lone connection stops at four fifths.
	fairness = 4
	// windowBytesMin is the window that HTTP/2 grants before the server's settings, and windowBytesMax is that without a Budget.
	windowBytesMin = 64 << 10
	windowBytesMax = 1 << 20
	// lightUploadBytes is how much a connection may upload beside the turns of heavier ones.
	lightUploadBytes = 256 << 10
	// socketQueueBytes limits what the kernel queues for a client that does not read. A container pays for that memory too.
	socketQueueBytes = 16 << 10
	// warningInterval is the shortest time between two warnings about refusals.
	warningInterval = time.Minute
)

// Budget is the one account of the memory that a gateway holds for its clients. A nil Budget has no limit, and refuses
// nothing. Budget is safe for concurrent use.
//
// All kinds share the account, with three rules that keep one load from stopping the others:
//
//  1. One kind takes at most five eighths, and all together seven eighths. The rest is for streams and the reserve.
//  2. Each kind may always take a sixteenth, the reserve an eighth, and the calls a quarter.
//  3. A connection leaves a part of each kind's room to other connections (fairness).
//
// Without room, a call or a watcher is refused, and the events of a watcher stay in the history. Large requests take turns
// instead (turn.go). While room is short, the connections of clients that have stopped are closed (budget_stall.go).
type Budget struct {
	bytesMax, messageBytesMax int64
	log                       *slog.Logger
	warning                   rate.Sometimes

	refusedAt atomic.Pointer[time.Time] // of the last refusal

	// The queue turns admits large requests. The queue inflating admits small compressed requests, and the queue readers
	// admits the callers of ReadAhead.
	turns, inflating, readers *admission.Queue
	queued                    atomic.Int64 // requests that wait for a turn

	requests      sync.Map // from the ID of a JSON request to its *Call
	lastRequestID atomic.Int64

	mu         sync.Mutex
	held       charges
	total      int64
	refusals   int64
	conns      map[*intake]struct{}
	backlogged map[*Call]struct{}
	starvedAt  time.Time // see starveLocked
	ticking    bool      // a call of tick is scheduled
}

// tenant is a connection's part in a Budget.
type tenant struct {
	bytesRead, bytesWritten atomic.Int64
	// admitted counts the calls that have not ended.
	admitted atomic.Int64
	// awaiting counts the calls whose field awaited is not 0.
	awaiting atomic.Int64
	// owed counts the calls that wait for the client to send a request or to read a response.
	owed atomic.Int64
	// queued counts the requests that wait for a turn.
	queued atomic.Int64

	// The mutex of the Budget guards the remaining fields.
	control   *listener.Conn
	charged   charges
	reserved  [streams + 1]*Call // by their own kind
	ended     int                // calls
	stall     stall
	lastEnded int // ended at the last tick
}

// NewBudget returns a Budget of bytesMax for requests of up to messageBytesMax.
func NewBudget(bytesMax, messageBytesMax int64, log *slog.Logger) *Budget {
	return &Budget{
		bytesMax: bytesMax, messageBytesMax: messageBytesMax, log: log, warning: rate.Sometimes{Interval: warningInterval},
		turns:     admission.New(admission.Limits{Shared: bytesMax / 6, Reserved: bytesMax / 16, Light: lightUploadBytes}),
		inflating: admission.New(admission.Limits{Shared: bytesMax / 16}),
		readers:   admission.New(admission.Limits{Shared: bytesMax / 4}),
		conns:     map[*intake]struct{}{}, backlogged: map[*Call]struct{}{},
	}
}

// Usage is the state of a Budget.
type Usage struct {
	// Held and Limit are bytes.
	Held, Limit int64
	// Refusals counts calls and watchers.
	Refusals int64
}

// Usage returns the state of b, which is zero for a nil Budget.
func (b *Budget) Usage() Usage {
	if b == nil {
		return Usage{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return Usage{Held: b.total, Limit: b.bytesMax, Refusals: b.refusals}
}

// WindowBytes returns the flow-control window of a call. A client may send that much of a request before its turn.
func (b *Budget) WindowBytes() int64 {
	if b == nil {
		return windowBytesMax
	}
	return min(max(b.bytesMax/2048, windowBytesMin), windowBytesMax)
}

// open adds a new connection.
func (b *Budget) open(c *intake) {
	if b == nil {
		return
	}
	listener.LimitQueue(c.Conn, socketQueueBytes)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.conns[c] = struct{}{}
}

// forget removes a closed connection. Its calls count until they end.
func (b *Budget) forget(c *intake) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.conns, c)
}

// ceiling returns how much one kind may take.
func (b *Budget) ceiling() int64 { return b.bytesMax / 8 * 5 }

// roomLocked returns how much a kind may still take. It is negative after memory that could not be refused.
func (b *Budget) roomLocked(k kind) int64 {
	eighth := b.bytesMax / 8
	left := 7*eighth - b.total
	least := eighth / 2
	switch k {
	case reserve:
		return max(b.bytesMax-b.total, eighth-b.held[k])
	case calls:
		least = 2 * eighth
	case streams: // a refusal ends a client's watch, which a passing burst of other work must not cause
		left = b.bytesMax - b.total + b.held[uploads] + b.held[reserve]
	}
	return max(min(b.ceiling()-b.held[k], left), least-b.held[k])
}

// fitsLocked reports whether a connection may take further bytes of a kind. conn is nil for the gateway's own calls.
func (b *Budget) fitsLocked(conn *intake, k kind, bytes int64) bool {
	room := b.roomLocked(k)
	return bytes <= room && (conn == nil || conn.charged[k] < fairness*room)
}

// addLocked changes the bytes of a kind, with or without room.
func (b *Budget) addLocked(k kind, bytes int64) {
	b.held[k] += bytes
	b.total += bytes
	if bytes > 0 {
		b.scheduleLocked()
	}
}

// setResponses records the total of Unsent, and returns the total for which there is room.
func (b *Budget) setResponses(bytes int64) (limit int64) {
	if b == nil {
		return math.MaxInt64
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(responses, bytes-b.held[responses])
	return bytes + b.roomLocked(responses)
}

// refuseLocked counts a refusal, and logs at most one in warningInterval.
func (b *Budget) refuseLocked(client string) {
	b.refusals++
	b.refusedAt.Store(new(time.Now()))
	held := b.held
	b.warning.Do(func() {
		go b.log.Warn("refusing requests because clients hold their share of the memory budget; raise --memory-budget or add gateways",
			"client", client, "share_bytes", b.bytesMax, "calls_bytes", held[calls]+held[reserve], "streams_bytes", held[streams],
			"uploads_bytes", held[uploads], "unread_bytes", held[backlog]+held[responses]) // a log can block
	})
}
