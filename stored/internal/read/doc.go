// Package read serves reads of the state: batches of small reads (Read), large ranges in chunks (Scan),
// the event history (History) and hashes (Hash).
//
// # Path of a small read
//
//	ReadBatch ──▶ position applied? ──yes──▶ evaluate each read ──▶ ReadResults
//	                │ no
//	                └─▶ a separate goroutine waits, evaluates and responds
//
// # Invariants
//
//  1. A batch is served from a state at or after its requested log position and revision.
//  2. A response belongs to one revision (see package mvcc), and no purge has removed any of its rows.
//  3. The response to a small read does not exceed SmallBytesMax. If it would, or if the read visits
//     too many keys, the result says so and the caller repeats the read with Scan. Scan holds one
//     chunk at a time of a range in key order.
//  4. At most half of the cores run scans, and a scan releases its slot while it sends a chunk. In
//     addition, at most wholeMax large reads of other kinds run at a time.
//
// # Goroutines
//
// Each call runs on its gRPC handler's goroutine. A Read stream starts at most waitingMax more
// goroutines for batches that wait for their position.
//
// Within one process, a batch is evaluated on the goroutine of the client that sends it (see package
// receive). That goroutine reads only the keyspace. From the first read that needs the row store, the batch
// continues on one of the additional goroutines.
package read
