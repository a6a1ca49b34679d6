// Package outcome keeps the results of commands (outcomes) and streams them to their proposers.
//
// Outcomes are not replicated state, because every store computes the same ones. A store that no longer
// has an outcome responds with LOST, and the proposer then asks another store.
//
// The hub keeps each session's outcomes until the session's owner acknowledges them. All sessions share
// one memory limit. At that limit, the hub first drops the outcomes that it has already sent, and then
// the oldest outcomes of the largest session. Outcomes that an attached stream has yet to send have a higher limit.
//
// # Invariants
//
//  1. The retained outcomes of a session have consecutive sequence numbers, and end at the session's
//     last applied number.
//  2. For each number above the requested one, a stream sends either the outcome or LOST, once and in
//     order.
//  3. Rejections (GAP, unknown session) consume no sequence number. They go only to the streams that
//     are attached at that time.
//  4. A stream of a closed session ends with errs.ErrUnknownSession after the session's last outcome,
//     even if the session's owner proposes nothing.
//
// # Goroutines
//
// The pipeline adds outcomes. Each stream runs on its gRPC handler's goroutine, which also builds the
// deferred response bodies (Lazy). A store without streams therefore builds none. One mutex protects
// the hub, and it is not held while a body is built or sent.
package outcome

import (
	"context"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// Outcome is how one command ended.
type Outcome struct {
	Seq      uint64
	Fate     storepb.Outcome_Fate
	Revision int64
	Index    uint64
	// Error is the text of etcd's error, empty for success.
	Error string
	// Body is the encoded response without its header, unless Lazy builds it.
	Body []byte
	Lazy Lazy
}

// Lazy is a body that is built when it is sent, by reading the state as of the
// command.
type Lazy interface {
	// Build returns the body, or errs.ErrOutcomeTooLarge beyond BodyBytesMax. Another error
	// says that it cannot be built any more: the outcome is lost.
	Build(ctx context.Context) ([]byte, error)
	// Bytes is about what keeping it unbuilt costs.
	Bytes() int
}

// Kind of Effect.
type Kind int

const (
	// Opened: the session's first outcome will follow; Nonce names it.
	Opened Kind = iota
	// Closed: the session takes no more commands.
	Closed
	// Acked: outcomes up to Outcome.Seq may be forgotten.
	Acked
	// Decided: Outcome is the next number's.
	Decided
	// Refused: Outcome tells of a command that was not taken.
	Refused
)

// Effect is what applying did to a session, in the order of applying.
type Effect struct {
	Kind    Kind
	Session uint64
	// Nonce, Owner, Last and Active describe an Opened session, like the fields of row.Session.
	Nonce, Owner string
	Last, Active uint64
	Outcome      Outcome
}
