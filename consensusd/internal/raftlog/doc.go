// Package raftlog is the write-ahead log of one member. It stores Raft's entries and hard state, a metadata
// record, and the snapshot record that marks where the log was truncated.
//
// # Guarantee
//
// If Append returns nil, the entries, the term and the vote survive a power failure. If such data is lost
// anyway, Open fails: it never silently repairs a log that has lost acknowledged data. Any retained entry
// can be read without keeping the whole log in memory.
//
// # Writes and reads
//
// Append encodes a batch into one buffer, starts a new segment if necessary, and writes the buffer with one
// WriteAt. If raft.MustSync requires it, Append calls fdatasync once and then writes a mark. Finally it makes
// the entries visible to readers.
//
// Entries determines under the read lock which entries are cached and which spans of the segments it needs.
// It then reads and verifies each span without the lock.
//
// # Format
//
// The directory holds segment files named <sequence number in 16 hex digits>.seg, numbered without gaps.
// Each segment is preallocated with fallocate and written sequentially. The first sync of a preallocated block
// is slower than later ones, because the file system must also record that the block is written. Writing zeros
// in advance would avoid that cost, but would write the log twice. It would also hardly speed up small appends,
// because most of them stay within a block that was synced before. Reusing old segments has the same limit.
//
// A segment is a sequence of records (see record.go). Records form batches, and the last record of a batch
// is flagged. A batch is either recovered completely or not at all.
//
//	segment   header batch │ batch │ batch │ … │ zeros
//	header    segment(version, seq, last index, its term) meta [hard state] snapshot
//	batch     [reset] entry… [hard state]  │  snapshot  │  meta  │  mark  │  seal(next seq)
//
// An entry supersedes an earlier entry with the same index, and all entries after that one. Each header
// repeats all state other than entries. The oldest segments can therefore be deleted once a snapshot record
// covers their entries.
//
// # Invariants
//
//  1. A record is valid only at the offset and in the segment for which it was written. Both are part of
//     its checksum.
//  2. Each record contains the offset up to which its segment was synced when the record was written. An
//     invalid record is corrupt if a later valid record shows that it had been synced. Otherwise it is a
//     torn write. This rule holds even if the blocks of an unsynced write reach the disk out of order.
//  3. The header of a segment is synced before the file gets its final name. A sealed segment has a
//     successor, under either its final or its temporary name.
//  4. Only the last segment can end in a torn write. Recovery discards it and zeroes the rest of the
//     segment before anything new is written.
//  5. A snapshot record is synced before any file that it covers is deleted.
//  6. After a failed write, sync or verified read, the log accepts no more writes.
//  7. Every synced batch is followed by a mark, a record that only serves rule 2. A corrupt acknowledged
//     batch is therefore not mistaken for a torn write.
//  8. Open writes again what no record shows to be synced, because the page cache may hold data whose write
//     has failed (tail.go). Everything that Open returns is therefore durable, also after a kill.
//
// A corrupt page or a truncated file can destroy the last batches together with their marks. So a separate
// file, SYNCED, also records the synced end of the log (watermark.go).
//
// The mark and the watermark are written after the sync and are not synced themselves, which would double
// the cost of an append. Both survive a crash of the process. Corruption can be mistaken for a torn write
// only if a second fault removes both: a power failure before the system has written them back (about 30
// seconds), or the loss of SYNCED as well.
//
// # Goroutines and locks
//
// The package starts no goroutines. The single writer holds Log.w during its write and sync. Log.mu
// protects the index, the cache and the hard state. It is acquired after Log.w and is never held during
// I/O. The file of a dropped segment is closed when its last reader releases it.
package raftlog
