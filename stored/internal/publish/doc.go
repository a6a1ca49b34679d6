// Package publish produces the change feed, from which gateways serve watches and update their caches.
// It publishes on the bus while consensusd names this store as the publisher. Any store also serves
// the feed over gRPC (Follow).
//
// Each applied batch of entries becomes one buspb.Batch, even if it changed no key. A ring with a
// memory limit holds the recent batches, and the bus and each follower have a position in it. Without a
// bus, the ring can stay smaller while its followers keep up. The state machine encodes each event
// once, and the ring only holds pointers. A follower whose position has left the ring can ask for
// one batch that summarizes the missing keys from the history.
//
// A quiet store (see package pipeline) adds incomplete batches, which have no events but count with their size. The ring
// reads these events from the history when a follower needs them, and before a purge removes them (complete.go). Followers
// therefore get the same batches from a quiet store as from any other.
//
// Followers in other processes may ask for compressed batches. The first follower that sends a batch compresses it, and
// the others reuse the result (compressed.go). The NATS bus compresses its own messages.
//
// # Invariants
//
//  1. The ring is contiguous: each batch names the position of the preceding batch.
//  2. A follower receives every batch after its position, or errs.ErrFollowBehind. The bus may lose
//     batches, and its subscribers detect the gap from the positions. A batch whose events were too large
//     to keep has a summary of its keys instead.
//  3. No reader of the ring can block the pipeline.
//  4. While nothing is applied, the publisher and each follower's stream send a heartbeat every
//     HeartbeatEvery.
//
// # Goroutines
//
// The pipeline adds batches to the ring. Run publishes them on the bus. Each follower's stream runs
// on its gRPC handler's goroutine, which also runs the receiver if the gateway is in the same process.
package publish
