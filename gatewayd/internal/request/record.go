// Package request describes the RPCs of clients: who has called, for which keys, and where the time went.
// The RPC layer creates a Record for each RPC, and the handlers find it in their context.
package request

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
)

// Phase is a part of the duration of a request.
type Phase int

// The phases, in their usual order.
const (
	Auth      Phase = iota // validating the request and authenticating the caller
	Queue                  // waiting for admission
	ReadIndex              // waiting for the leader to confirm a linearizable read
	Commit                 // from the proposal until a store has applied it
	Serve                  // reading, and all other work of the handler
	Send                   // waiting for the client of a streamed range

	Phases = iota
)

// String returns the name of the phase in logs.
func (p Phase) String() string {
	return [Phases]string{"auth", "queue", "read_index", "commit", "serve", "send"}[p]
}

// Record describes one RPC. Lap, SetUser and User are safe for concurrent use, and accept a nil Record.
type Record struct {
	// Method is gRPC's full method name.
	Method string
	// Client is the address of the client's connection, also for JSON requests, locks and the console.
	Client string
	// call is the context of the RPC, or nil.
	call context.Context
	// Deadline is the client's deadline, or zero. The contexts of the handlers often end earlier.
	Deadline time.Time

	// The remaining fields are set only for RPCs with a single request. The request may contain values and passwords.
	Request      proto.Message
	RequestBytes int
	// Response is nil if the RPC has failed, or if its response is streamed or encoded. Encoded holds the parts of an
	// encoded unary response. Both are valid only during the call of an Observer.
	Response      proto.Message
	Encoded       [][]byte
	ResponseBytes int
	Err           error

	user   atomic.Pointer[string]
	lapped atomic.Int64 // since origin
	spent  [Phases]atomic.Int64
}

// Observer receives the Record of a unary RPC or a streamed range on the RPC's goroutine, before the client
// learns the result.
type Observer func(*Record)

// origin lets a Record use time.Since, which reads only the monotonic clock.
var origin = time.Now()

type recordKey struct{}

// Begin returns the Record of a new RPC, and a context that holds it.
func Begin(ctx context.Context, method, client string) (context.Context, *Record) {
	r := &Record{Method: method, Client: client, call: ctx}
	r.Deadline, _ = ctx.Deadline()
	r.lapped.Store(int64(time.Since(origin)))
	return context.WithValue(ctx, recordKey{}, r), r
}

// Of returns the Record in ctx, or nil.
func Of(ctx context.Context) *Record {
	r, _ := ctx.Value(recordKey{}).(*Record)
	return r
}

// Lap adds the time since the previous Lap to a phase.
func (r *Record) Lap(p Phase) {
	if r != nil {
		now := int64(time.Since(origin))
		r.spent[p].Add(now - r.lapped.Swap(now))
	}
}

// Spent returns the duration of a phase.
func (r *Record) Spent(p Phase) time.Duration { return time.Duration(r.spent[p].Load()) }

// Took returns the duration of all phases.
func (r *Record) Took() (total time.Duration) {
	for p := range Phase(Phases) {
		total += r.Spent(p)
	}
	return total
}

// SetUser records the authenticated user.
func (r *Record) SetUser(name string) {
	if r != nil && name != r.User() {
		r.user.Store(new(name))
	}
}

// User returns the authenticated user, or "" if there is none.
func (r *Record) User() string {
	if r != nil {
		if name := r.user.Load(); name != nil {
			return *name
		}
	}
	return ""
}
