// Package session is the client of the session protocol, which applies each command exactly once despite
// leader changes, broken connections and restarts of stores. The protocol follows the client sessions of
// the Raft thesis (section 6.3).
//
// A Session gives its commands consecutive sequence numbers and proposes them to the leader. Every store
// records the last number that it has applied for the session, and skips numbers that it has seen. It is
// therefore safe to propose a command again whenever its result is in doubt. Where etcd returns a timeout
// after a leader change, a client of Quartet usually sees only latency.
//
// The leader does not acknowledge proposals. The Session reads the result of each command, its outcome,
// from a store (Store.Outcomes).
//
// A session is opened by a log entry, whose index is the session ID. The session is evicted if the state
// machine closes it while it is in use, for example because the same owner has opened a new session.
//
// # Stages of a command
//
//  1. Queued. Propose appends the command to the queue. A queued command has no number yet, and is
//     withdrawn if its caller gives up.
//  2. Batched. When fewer than InflightPayloadsMax payloads are in flight, the sender numbers the queued
//     commands and sends them as one payload, which becomes one log entry. The sender holds the commands
//     back while they are fewer than half of the commands in flight. Batches thus grow with the load. Only
//     many concurrent callers cause a batching delay (see package pace). If the session is idle, the
//     caller sends its own command and the sender is not woken. If even the quickest commits take 10 ms, a
//     command waits for a short batching delay instead of an outcome. The bytes in flight are then limited by
//     a window that follows the commit time (path.go).
//  3. In flight. The Session keeps the command until its outcome arrives, even if the caller gives up. Each
//     new stream to a leader starts with the oldest command in flight.
//  4. Completed. The Session reads outcomes in order from one store, preferably the leader's. It switches
//     to the next store if the stream fails, or if the store lags or has lost an outcome.
//
// # Invariants
//
//  1. The numbers in flight are consecutive, from first to next-1. Every lower number is complete. Each
//     payload reports this in the field Acked, so that stores can discard those outcomes.
//  2. The payloads of one stream carry consecutive numbers, starting at the value that first had when the
//     stream was opened. The log can contain a gap only if consensusd accepted a payload after it had
//     rejected an earlier one.
//  3. A number that was sent is never reused for another command. If the caller has given up, the number
//     is resent as a command without a kind. Stores skip it if they have applied the original command, and
//     otherwise reject it.
//  4. A command stays in flight until its outcome arrives, every store has lost its outcome, or its session
//     is evicted.
//  5. After an eviction, a command moves to a new session only if it is certain that the command was not
//     applied. This is the case if the command was never sent, or if its number is above the last number
//     that a store reports for the closed session. It is also the case if the command was sent only once,
//     and either its outcome or that of an earlier command that was sent only once is "unknown session".
//     Every other command fails with an etcd error that leaves its result unknown. The new session is
//     opened when a command needs it.
//  6. A session ID is valid only in the epoch in which the session was opened. A new epoch evicts an open
//     session and cancels a pending open. An outcome of another epoch never completes a command.
//
// # Goroutines
//
// Run owns two loops. The propose loop follows the leader, and runs a sender and a receiver for each
// stream. The outcome loop follows one store, and runs a receiver for each stream. They all share the
// window of commands (window.go). One mutex protects the window and is never held during I/O.
//
// The sender and the callers take turns on a stream: the next payload is numbered only after the previous
// Send has returned. A new stream does not wait for a Send on an earlier stream. Within one process, the
// store's goroutine runs the receiver of outcomes (see package receive). An unused session that reads from the
// leader's store has no running timer.
package session
