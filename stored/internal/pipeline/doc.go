// Package pipeline carries entries from consensusd through apply into the
// row store, and what came of them to those who wait for it.
//
//	consensusd ──Deliver──▶ receive ──▶ apply ──▶ view, outcomes, ring, leases
//	     ▲                                │ rows
//	     │ applied, synced                ▼
//	  report ◀───────── checkpoint ◀── row store
//
// What was applied is published immediately, because the Raft log has made it durable.
// A checkpoint makes the rows durable in the background, and limits what a start
// replays. It begins every SyncEvery, after SyncBytes, when the write buffer is full,
// and when a caller waits for one.
//
// # Invariants
//
//  1. Entries are received once and in order: each stream starts after the last
//     entry that was received.
//  2. The write buffer is bounded: if it is full while a checkpoint runs, nothing is
//     applied until that checkpoint ends, and then nothing is received.
//  3. What is reported as synced survives a power cut.
//  4. A failed checkpoint ends the store.
//
// # Goroutines
//
// Run owns three: receive (with a reporter per stream), apply, and the running
// checkpoint. The apply loop owns the Machine and everything that it publishes.
package pipeline
