// Package datadir manages the data directory of a store. It locks the directory, opens the row
// store, and replaces the store after a state transfer, a restore or a conversion from data format 1. It also
// swaps the engine of a store.
//
// # Files
//
//	<engine>            the segments and the index; see package rowstore
//	<engine>.filling    a new store while it is written; a start removes it
//	<engine>.restoring  a store while it is restored or imported
//	<engine>.converted  the complete result of a state transfer or a conversion, before its last rename
//	<engine>.format1    the store before that conversion, until the result has been opened
//	<engine>.aside      the store before a state transfer, until the copy has been opened
//	<engine>.kept-*     a replaced store with data that no other member has; an operator removes it
//	<engine>/to-*       the index of the named engine during a swap; see swap.go
//	<engine>/RECEIPT    the last entry from the local member; optional
//	<engine>/RUNNING    exists while the store runs, and stays after a kill
//	<engine>.fenced     the reason why the store is fenced
//	<engine>.repairs    the times and causes of the latest repairs; optional
//	<engine>.index      the number of keys in each block of the keyspace; optional
//	temporary-*         sort files and snapshots; a start removes them
//
// # Invariants
//
//  1. <engine> is a complete store or does not exist. A new store is written under another name,
//     synced, and then renamed. An old store is renamed before it is removed.
//  2. One process uses the directory at a time. Lock and Create enforce this.
//  3. No empty store is created beside the store of another engine, or in a directory that holds
//     unknown files. Layout omits <engine>.restoring on purpose, so that a store refuses to start
//     empty after an interrupted restore.
//  4. A conversion from format 1 keeps the old store until the new one has been verified and opened.
//  5. A state transfer keeps the old store until the new one has been opened, unless the caller has
//     called Remove.
//  6. A swap keeps the old index until the new one has been verified. A fenced store is repaired first.
//
// The package starts no goroutine, and its caller must not replace the store from two goroutines.
package datadir
