// Package engine is the contract of a storage engine: rows, each written at a stamp, that can be read
// at any stamp that was not purged.
//
// A store keeps its index in an engine (package rowstore), so the values are a few bytes long. In data
// format 1 the engine held the values too, and the conversion still reads such an engine. An engine
// may lose what was committed since the last Sync, wholly or with holes, because the store replays
// those rows. A commit therefore costs no fsync.
//
// Invariants, which enginetest checks on every engine:
//
//  1. A read at stamp S returns, for each key, the newest version at or below
//     S. Versions above S never show, whether they were committed, replayed or
//     left over from before a crash.
//  2. When Commit returns, its rows are readable by everyone.
//  3. When Sync returns position P, all rows that were committed up to P survive a
//     power cut, and Synced() of the next life is P or a later Sync's.
//  4. Any of the rows that were committed later may exist after a crash. Writing a
//     version again replaces it.
//  5. Bytes that are not what was written are an error of the read, never an
//     answer.
//  6. After a failed Commit, Purge or Sync the engine refuses everything.
//
// The store does not rely on these invariants for correct results. It verifies what it reads, and
// rebuilds the index if the engine has broken one.
//
// An open iterator keeps memory and files of its engine alive, so no iterator may stay open while its
// user waits for a client or a peer.
//
// Who owns which goroutine: Commit is called by one at a time; a sync loop calls
// Sync and Purge; any goroutine reads. Engines own the goroutines of their
// compactions and end them in Close.
//
// Layout and on-disk format are each engine's own: see the package comments of
// badger, pebble and memory.
package engine
