// Package read serves reads of the state: batches of small reads (Read), large ranges in chunks (Scan),
// the event history (History) and hashes (Hash).
//
// # Path of a small read
//
//	ReadBatch ──▶ position applied? ──yes──▶ one key, in memory? ──yes──▶ evaluate ──▶ ReadResults
//	                │ no                       ▲       │ no                              ▲
//	                └─▶ a goroutine waits ─────┘       └─▶ queue ──▶ workers evaluate ───┘
//
// # Invariants
//
//  1. A batch is served from a state at or after its requested log position and revision.
//  2. A response belongs to one revision (see package mvcc), and no purge has removed any of its rows.
//  3. The response to a small read does not exceed SmallBytesMax. If it would, or if the read visits
//     too many keys, the result says so and the caller repeats the read with Scan. Scan holds one
//     chunk at a time of a range in key order, and one batch of rows if it reads ahead (see mvcc.Snapshot.Ascend).
//  4. At most half of the cores run scans, and a scan releases its slot while it sends a chunk. In
//     addition, at most wholeMax large reads hold their whole result at a time (whole.go), and one long small read
//     runs for each core. A read that the process has no memory for fails with errs.ErrAnswerTooLarge.
//  5. A finished result does not wait for the evaluation of another read on a worker.
//  6. A read ends with its caller: a scan with its call, and a queued or running small read when a batch cancels it.
//
// # Goroutines
//
// Each call runs on its gRPC handler's goroutine. Within one process, a batch instead arrives on the goroutine of the
// client that sends it (see package receive). The goroutine of a Read stream never waits for the disk, and evaluates no
// range of several keys and no transaction. The stream starts at most waitingMax goroutines for batches that wait for their
// position, and at most workersMax workers (workers.go).
package read
