// Package engine defines the storage engines of Quartet's store, so that a program can add its own.
//
// # What an engine holds
//
// A store appends all keys and values to its own segment files. An engine holds only the index of these
// files: an ordered map from a key and a [Stamp] to a short value, which is an address in the segments.
// A key has one row for each of its versions. The rows are ordered by key, bytewise, and the highest
// stamp of a key comes first. A deleted key is an ordinary row.
//
// The store can always rebuild the index from the segments. It also keeps a digest of every few hundred rows,
// and compares it with what the engine returns. An engine that loses or changes rows therefore causes a
// rebuild, and never a wrong result. An engine needs no checksums, no transactions and no snapshots.
//
// # Writing an engine
//
//  1. Implement [Engine]. On a plain ordered key-value library, [AppendVersion] and [ParseVersion] turn
//     a key and a stamp into one key.
//  2. Describe it with a [Driver], and pass that to enginetest.Run in a test.
//  3. Build a program that registers the driver. It has all commands of quartet, and accepts the new
//     name for --engine.
//
// This is the whole program:
//
//	import (
//		"github.com/quartet-kv/quartet/deploy/cli"
//		"github.com/quartet-kv/quartet/stored"
//	)
//
//	func main() {
//		if err := stored.RegisterEngine("mine", mine.Driver()); err != nil {
//			log.Fatal(err)
//		}
//		cli.Main()
//	}
//
// The directory deploy/examples/bbolt of Quartet's repository has a complete engine. A sentence of this
// package with "should" is advice, which enginetest does not check.
//
// # Crashes and corruption
//
// Only [Engine.Sync] makes changes durable. After a crash or a Close, any subset of the later changes
// may remain, within the order that [Engine.Purge] requires. The store repeats the changes that it needs.
//
// The store deletes the directory and rebuilds the index in these cases:
//
//   - Open fails, unless the error wraps syscall.ENOSPC.
//   - [Engine.Synced] is lower than the store expects.
//   - A method returns an error that wraps [ErrCorrupt].
//   - Open, or a method with an error result, panics or faults on mapped memory, on the calling goroutine.
//   - The rows do not match their digest.
//
// Corrupt files must not make an engine block, or end the process in another way at every start. If
// the library can panic on a goroutine of its own, Open should verify the files first.
//
// # What the store guarantees
//
//   - Only one engine at a time uses a directory.
//   - Keys have 1 to [KeyBytesMax] bytes, and values have 1 to [ValueBytesMax] bytes.
//   - Calls of Write and Sync never overlap each other. All other calls can overlap these and each other.
//   - The function that is passed to Scan neither calls the engine nor waits. Scan may hold a lock.
//   - After an error of Write, Purge or Sync, or after [Config.Fail], the store stops using the engine and
//     closes it. Concurrent calls can still arrive before that, and may return an error.
//   - The store calls Close once, after all other calls have returned.
//
// The interface Engine will not gain methods. New abilities become optional interfaces like [Reclaimer],
// or fields of [Config] and [Driver].
package engine
