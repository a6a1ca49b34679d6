// Package datadir manages the data directory of a store. It locks the directory, opens the row
// store, and replaces the store after a state transfer, a restore or a conversion from data format 1.
//
// # Files
//
//	<engine>            the segments and the index; see package rowstore
//	<engine>.filling    a new store while it is written; a start removes it
//	<engine>.restoring  a store while it is restored or imported
//	<engine>.converted  the verified result of a conversion from format 1; see upgrade.go
//	<engine>.format1    the store before that conversion, until the result has been opened
//	<engine>.aside      a store that was fenced or that the log rejected, until it is replaced
//	<engine>.fenced     the reason why the store is fenced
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
//
// The package starts no goroutine, and its caller must not replace the store from two goroutines.
package datadir
