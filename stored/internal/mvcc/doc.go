// Package mvcc reads the state at the current revision or at any retained revision.
//
// There are two sources. The keyspace caches the current revision in memory, within a budget. The row
// store holds every version, and receives each one before the keyspace does. A read uses the keyspace
// where that has the result. Otherwise it uses the row store, at the stamp that created the revision.
// Both sources give the same result.
//
// # Stages of a read
//
//  1. Wait until the requested log position has been applied (State.Wait).
//  2. Choose the revision. This is the current one, or the requested one if it lies between the
//     compact revision and the current revision.
//  3. Read. The keyspace finds single keys by hash and returns ranges in chunks. The row store supplies
//     the keys that have changed since the revision or are not cached.
//  4. Check that the revision has not been purged in the meantime. A read that ran concurrently with
//     a purge may have missed rows, so it returns ErrCompacted.
//
// # Invariants
//
//  1. A View is immutable. It is published after all its changes have reached the keyspace.
//  2. All parts of a response belong to one revision.
//  3. A reader holds no lock while it waits or reads the row store, and does not delay a purge.
//
// # Goroutines
//
// The pipeline publishes views, and any goroutine may read. State.Keep runs in the background.
package mvcc
