// Package deliver streams committed entries to stores. Each store receives every entry after the position
// that it names, once and in order, as fast as it can consume them.
//
// # Data flow
//
// The node calls Hub.Advance with newly committed entries. The Hub keeps the entries that a stream
// still needs in a ring of limited size, and wakes the streams. Each stream reads from the ring, or from
// the log if its store is behind the ring. It sends batches that are limited in bytes and in entries.
//
// In the other direction, each store reports the indexes that it has applied and synced. The synced index
// limits the truncation of the log.
//
// # Invariants
//
//  1. Only entries up to the ready index are sent. They are committed and on this member's disk.
//  2. The ring is contiguous and ends at the ready index. Older entries are read from the log. If they have
//     been truncated, the stream fails with ErrLogTruncated.
//  3. The batches of a stream are contiguous. The first batch follows the position that the store named,
//     which LogSummary.Compare has accepted, and whose term has been compared with the log.
//  4. While the member waits for its store to reach the index of a snapshot (Await), the log is treated as
//     truncated up to that index. The synced index that the local store reports counts even before the log
//     contains the store's position.
//  5. Advance and SetState never wait for a stream. They hold the lock only briefly, and wake each stream
//     without blocking.
//
// # Goroutines
//
// Only the node calls Advance and SetState. Each stream is served by the goroutine of its gRPC handler,
// and has a second goroutine that receives the store's progress. Both end with the stream.
//
// # Memory
//
// Each entry is converted once, and is shared by the ring and all streams. Its payload is shared with Raft.
// Neither may be modified.
package deliver
