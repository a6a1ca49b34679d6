// Package writebehind takes bursts of tombstones at once and gives them to an engine at leisure.
//
// To end a lease or to delete a range is asked for in a few bytes, and costs an engine a row for
// each key: several times what all else costs a store. Those rows are kept here, where readers
// find them as if the engine had them, so nobody waits for them but Sync.
//
// # Stages
//
//  1. Commit sets the tombstones of a burst aside as a run, if the backlog has room. All other
//     rows go to the engine at once, but its position stays before the oldest run.
//  2. Get and Iterate lay the runs over the engine's answer.
//  3. Run writes the oldest run, a few rows at a time; Sync writes all, without rest.
//
// # Invariants
//
//  1. The engine has every row up to its position. A crash loses the backlog, which is a hole
//     above what was synced, as engine.Engine allows: the log is replayed over it.
//  2. So all of the backlog is above any floor, and Purge need not know of it.
//  3. A run leaves the backlog after the engine has all of it, and readers look at the backlog
//     first: they may find a row twice, and never miss one.
package writebehind
