// Package offline implements the tools that work on the data directory of a stopped store: verify, rebuild, convert,
// salvage, snapshot, restore and import. It also reads snapshot files. The package serves Quartet's commands, and its
// API may change in any release.
//
// A tool takes the store's data directory, and most take the name of its engine. An empty name selects the engine that
// the directory has, or Badger for a new store. The engines of stored.RegisterEngine are available.
//
// Each tool locks the directory, and therefore fails if a store is running. Only Restore and Import
// create a store. Convert and SaveSnapshot refuse a fenced store, so that corrupt data does not spread.
// Each tool can be killed and run again. The package starts no goroutine.
package offline
