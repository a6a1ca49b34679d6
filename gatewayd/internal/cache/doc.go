// Package cache serves reads from a gateway's memory. It keeps the keys and ranges that clients read, and the change feed
// keeps them current. It serves a serializable read at once, and a linearizable read when it has reached the read index.
// It evaluates ranges with the same code as a store (services/lib/kv).
//
// # Contents
//
// The cache consists of disjoint segments (segments.go). A segment has every key between its bounds, so it also knows
// which keys do not exist. All segments are at the revision of the change feed. The most recent revisions (recent.go)
// turn them back for a read of the past, and bring the result of a load up to date.
//
// The recent revisions fill all their room only with Config.Preload, while a load runs, and for pastNeededFor after a read
// that names a revision or can be the first page of a list. Otherwise the cache keeps only a few of them. A store then serves
// a read of an older revision.
//
// # Loads
//
// The misses of a span pay for its load with their bytes, so loads read at most about as much as misses (misses.go,
// load.go). The first miss causes no load, and a list in pages counts as one miss.
//
//   - A miss that has returned all key-values of its span has paid for the load, and shows the span's size (cost.go).
//   - A linearizable get of an existing key needs no second read. The cache copies the key from the response if it can prove
//     that this version is the one at its own position (take.go). Otherwise it loads the key.
//   - Any other load tries one batched read, unless the loads so far have overdrawn their budgets. It measures a larger span
//     first, as far as its budget lasts. If it fails, the misses must save a price for the next attempt.
//   - A load reserves the room of a known size first. If the span does not fit, the load evicts nothing.
//
// With Config.Preload, the cache also loads all keys that fit into its free room (preload.go).
//
// # Eviction
//
//   - Without Config.Preload, a write drops a segment that reads have stopped using.
//   - Writes that exceed the capacity evict the least recently used segments.
//   - A load evicts only segments that nobody has used since the first of its two misses, nor within protectedMin. So one
//     scan evicts nothing, and a repeated scan evicts only keys that are read less often.
//   - A read of a part of a preloaded segment is no use of it. A few hot keys therefore keep no large segment alive that
//     nobody has asked for. They return in segments of their own.
//
// # Invariants
//
//  1. A response equals the response of a store at the revision in its header.
//  2. That revision is never below the minimum that the caller passed.
//  3. Permissions are checked after the read, against users and roles that are at least as new as the data.
//
// # Goroutines
//
// The change feed calls Accept and Reset one at a time, and Run loads. Any number of goroutines may read. One RWMutex
// protects the contents. It is never held during I/O, and a read holds it for at most walkKeysMax keys. The mutex
// of the misses is acquired before it.
package cache
