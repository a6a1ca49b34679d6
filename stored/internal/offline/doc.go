// Package offline implements the tools that work on the data directory of a stopped store: verify,
// rebuild, convert, snapshot, restore and import. Package stored exports them (tools.go, import.go).
//
// Each tool locks the directory, and therefore fails if a store is running. Only Restore and Import
// create a store. Convert and SaveSnapshot refuse a fenced store, so that corrupt data does not spread.
// Each tool can be killed and run again. The package starts no goroutine.
package offline
