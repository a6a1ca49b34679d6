// Package transfer copies a store's whole state to another store: rows at stamps,
// whatever engine either of them uses.
//
// What is copied is a function of the position and the compact revision alone,
// not of how far the store has purged: of keys every version that may still be
// read, history from the compact revision on, and of everything else the newest
// row. So copies made at one position by two stores are the same.
//
// # Stages
//
//  1. Make a checkpoint, and pin its position (Pins).
//  2. Walk the rows as of its stamp, in chunks of about ChunkBytes, no faster than
//     the limit. Each chunk says the checksum of all rows so far.
//  3. The last chunk gives the pin up.
//
// An export that broke off is kept for Grace: whoever says what it had last gets
// the rest of the same state. Purging for a later compaction waits meanwhile. A
// reader that takes nothing for as long loses the export.
//
// A Filler finds a store that has everything and receives its state, for a
// store whose own is of no use: it is empty, or behind what the log still has, or
// of another epoch.
//
// Any member's store may be the source that holds at least what the own member's
// log no longer has, is of the same cluster and history, and is not being filled
// itself. The leader's is asked last: it has enough to do. Of the others the
// furthest is asked.
//
// A stream that breaks is taken up where it ended, as long as the source keeps
// the export; then another source is asked, from the beginning.
package transfer
