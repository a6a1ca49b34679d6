// Package keyspace caches the current version of every key in memory, within a budget. A hash table serves
// lookups of single keys, such as the previous version, create revision and lease that every put needs. An
// ordered index serves ranges and counts.
//
// A Keyspace is never the source of truth. The backing source, which is the storage of a store, has all keys
// and their history. Each query returns either the same result as that source or
// "not known". Callers therefore never wait for the cache, and dropping it only costs time.
//
// Without a value cache, a keyspace holds whole values. A store's keyspace holds the metadata of its keys, and has a separate
// cache for the short values that are read or were just written (values.go). The store reads all other values from its
// files, through the page cache.
//
// # States
//
//  1. Warming up (fill.go). The cache starts empty and is loaded in key order in the background, while
//     writes continue. Ranges below the cursor are already known. Deleted keys are remembered until the
//     warm-up reads a later revision. Counts are known immediately if an earlier process saved its Blocks.
//  2. Complete. Every key, range and count is known.
//  3. Partial. When the budget is exhausted, the ordered index is dropped. Single keys stay
//     cached while there is room, and keys that the source does not have yet always stay. A sparse index
//     remains, with the first key and the size of each block of a few hundred keys. Counting a range then
//     only requires a scan of the blocks at its two ends. When the keys fit again, Renew returns to state 1.
//
// # Invariants
//
//  1. A known result equals the source's result at the revision that is returned with it.
//  2. Readers see either all writes of a command or none. While a large command is written in steps
//     (Writer.Pause), every result is "not known".
//  3. If a key was changed or deleted after the revision that a reader asks for, the reader is told so for
//     that key, or the whole range is "not known".
//  4. Bytes stays within the budget, except for keys that the source does not have yet.
//  5. A reader holds the lock for at most one lookup or ChunkMax items.
//
// # Goroutines and memory
//
// One writer applies changes, one goroutine warms the cache up, and any number of goroutines read. The
// package starts no goroutines.
//
// The entries and the value cache are outside the Go heap, except under the race detector. Keys lie in a few large
// blocks without pointers (slab.go), and readers get copies of them.
//
// Cost returns the share of the budget that a key takes. The fixed-size entry of a deleted key is kept for
// reuse and is not counted in Bytes. The benchmarks in bench_test.go measure the cost of each operation.
package keyspace
