// Package engine defines the interface of a storage engine. An engine stores versions of rows. Each
// version is written at a stamp, and can be read at any stamp that has not been purged.
//
// A store keeps its index in an engine (package rowstore), so the values are a few bytes long. In data
// format 1 the engine held the values too, and package format1 still reads such an engine. In a crash,
// an engine may lose any of the rows that were committed since the last Sync, because the store replays
// those rows. A commit therefore needs no fsync.
//
// # Invariants
//
// Package enginetest checks these on every engine.
//
//  1. A read at stamp S returns the newest version of each key at or below S. Versions above S are
//     never visible, even if they remain from before a crash.
//  2. When Commit returns, its rows are visible to all readers.
//  3. When Sync returns position P, all rows committed up to P survive a power failure. After the
//     engine is reopened, Synced returns P or the position of a later Sync.
//  4. Any of the rows that were committed later may exist after a crash. Writing a version again
//     replaces it.
//  5. Corrupt files do not end the process at a start. They cause ErrCorrupt, or rows are missing.
//  6. After a failed Commit, Purge or Sync, the engine rejects all further operations.
//
// The store does not rely on these invariants for correct results. It verifies what it reads, and
// rebuilds the index if the engine has violated one.
//
// An open iterator holds memory and files of its engine, so no iterator may stay open while its user
// waits for a client or a peer.
//
// # Goroutines
//
// Only one goroutine at a time may call Commit. Sync and Purge may run concurrently with Commit, and any
// goroutine may read. An engine owns its compaction goroutines and stops them in Close.
//
// Packages badger, pebble and memory implement the interface, and each documents its layout. Package
// longkey adds keys of any length.
package engine
