// Package bus distributes the change feed from the stores to the gateways. The change feed is the sequence
// of applied batches: each batch holds the events of consecutive log entries. Gateways serve watches and
// update their caches from it.
//
// The transport is unreliable. It may lose, repeat and reorder batches, and all of Quartet's guarantees
// hold even while it is down. A Reader turns the received batches into a sequence without gaps. Three
// properties make this possible:
//
//   - Every batch contains the log position at which it ends, and the position and revision before it.
//   - An idle publisher sends its position every HeartbeatEvery, which reveals a lost final batch.
//   - Every store can resend recent batches from memory (Store.Follow).
//
// # Stages
//
//  1. Publish. The store that the Raft leader has chosen publishes every batch that it applies. Two stores
//     may publish at the same time while the choice changes.
//  2. Receive. A Subscription queues incoming batches, up to a limit in batches and in bytes. If batches
//     are dropped, the subscriber receives ErrLapsed in their place. A Listener needs no queue.
//  3. Read. A Reader at index i accepts a batch if prev_index <= i < at.index. It removes the revisions
//     that it has already delivered, and passes the batch to its Sink.
//  4. Pull. After a gap, ErrLapsed or silence, or when the transport lags behind the stores, the Reader
//     also reads directly from a store. It stops when the transport continues at its position again.
//  5. Bridge. If no store has the missing batches in memory, a store summarizes their keys from its history.
//  6. Reset. If the store cannot do that, or if the history has been replaced, the Reader resets the Sink.
//     The Sink must then read the state from a store.
//
// A store does not keep the events of a very large batch. It publishes a summary of the changed keys instead
// (summary.go). The Reader passes that batch on like any other, and the Sink reads the events that it needs from
// the history.
//
// # Invariants
//
//  1. A Sink receives a contiguous sequence. Each batch starts where the previous batch ended, unless there
//     was a Reset between them.
//  2. A Sink never receives a revision twice, and never receives a batch of another cluster.
//  3. Within one epoch, the position of a Sink never decreases. If a store's log contradicts that position,
//     the Reader fails, because the Sink has passed on changes that no longer exist.
//  4. A publisher never waits for a subscriber.
//
// # Goroutines
//
// The goroutine that receives a batch runs the Reader and the Sink, under the Reader's lock. If the store is in
// the same process, that is the goroutine of the store's Follow handler. Reader.Run only handles timeouts.
//
// # Memory
//
// The keys and values of a batch may share one buffer. A subscriber must copy any part that it keeps for
// longer than the rest of the batch.
//
// # Compression
//
// Between processes, a batch that consists mostly of large, compressible values travels as one S2 block with a checksum
// (compress.go). The receiver decompresses it on arrival, so every Queue, Reader and Sink holds and counts plain batches.
// A corrupt block is handled like a lost batch.
//
// A compressed batch has Pull set. A store compresses a Follow stream only on request.
//
// # Implementations
//
// Package memory connects the daemons of one process, and package nats connects processes. Package follow
// needs no broker, because it reads from one store. All three pass bustest.Run.
package bus
