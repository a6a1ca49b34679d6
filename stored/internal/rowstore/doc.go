// Package rowstore holds the versions of a store's rows in data format 3.
//
// Segments (package segment) hold the data. Every version is appended to them once. An engine holds
// only an index from key and stamp to the version's address in the segments. The index is derived
// data: the store verifies everything that it reads from the engine, and can rebuild the index from
// the segments alone.
//
//	Append ──▶ segments
//	   └─────▶ write buffer ──checkpoint──▶ engine
//
// # Directory
//
//	segments/   the data; see package segment
//	index/      the engine's own files
//	BLOCKS      the blocks of the index and their digests; see blockfile.go
//	REBUILD     exists while the index is being rebuilt; see replay.go
//
// An index row has the key (see package longkey) and the stamp of the version. Its value is two unsigned varints: the
// sequence number of the record and the length of its value, which is 0 for a tombstone. History
// rows are not indexed, because the segments are already in the order of revisions.
//
// # Checkpoints
//
// The write buffer holds the index rows since the last checkpoint, and readers see through it. A
// checkpoint first syncs the segments with a position in the Raft log, and then writes the buffer
// to the engine in key order. The engine therefore never refers to a record that a crash can take
// back. The engine is synced and BLOCKS is saved less often. A start replays the records that are
// newer than BLOCKS. A rebuild is the same replay, from an empty index.
//
// No checkpoint can begin within a command. A command that deletes very many keys therefore spills
// the write buffer to the engine before its records are synced (spill.go). If the process stops between
// a spill and the next checkpoint, the next start rebuilds the index.
//
// # Verified reads
//
// The index is divided into blocks of at most a few hundred versions. For each block the store keeps
// a digest in memory: a sum of hashes over key, stamp, address and length of its readable versions.
// A checkpoint adds to the digest, and a purge subtracts from it. The store reads the engine in whole
// blocks and compares the digest before it uses any row. A row that the engine has lost, hidden,
// revived or changed therefore causes ErrIndex and never a wrong result, at any stamp.
//
// A verified block also yields a lookup table with 16 bytes for each existing key: a hash of the key
// and the address of its newest version. With that table, a point read does not use the engine, and
// a read of an absent key does no I/O at all. A range passes over a block whose table is empty.
// Reads of old versions and short ranges keep their verified blocks in a cache (blockcache.go).
//
// # Purging
//
// A version is obsolete at a floor if a newer version of its key is at or below the floor, or if it
// is a tombstone below the floor. The users' keys have one floor, which follows the compact revision.
// The bookkeeping rows (leases, sessions, users and so on) have another, which may rise to any
// checkpoint. Every block has its own floors, and readers ignore obsolete rows, so it does not matter
// when the engine removes them. A purge raises the floors, saves BLOCKS, and only then tells the
// engine. Collect rewrites the segments without the records that the index no longer needs.
// It works from the oldest segment to the newest, so a tombstone outlasts all older versions of its
// key, and a rebuild cannot revive a deleted key. If it passes over a segment for lack of space, it
// keeps all later tombstones.
//
// # Errors
//
// The first error that leaves the store unusable is returned by every later call and by Watch.
// ErrIndex is repaired by DropIndex and a new Open. engine.ErrCorrupt means that the segments are
// corrupt, and need a Repair, a copy from another member or a salvage. If that error is a StaleError,
// the Raft log may still have the missing data.
//
// # Concurrency
//
// Calls of Append and Begin must not overlap. Checkpoints run one at a time, on any goroutine. Readers take
// an immutable view of the blocks, and hold no lock and no iterator of the engine between calls.
// An Importer runs its checkpoints on a goroutine of its own.
package rowstore
