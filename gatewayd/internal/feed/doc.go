// Package feed delivers the change feed to a gateway's components, and fails over between stores for the requests
// that stream from a store or wait on it.
//
// Feed reads applied batches through a bus.Reader, which orders them and fetches missing batches from a store.
// Without a bus, the Feed follows a store directly. Stores opens the Follow, History and WaitCompacted requests,
// and tries the stores in the order that the cluster directory gives. Stores also checks whether any store can serve
// an overdue request (floor.go).
//
// # Invariants
//
//  1. Each batch goes to authentication first, then to the cache, and then to the watch hub. A client that has
//     received an event can therefore read that revision from the cache.
//  2. If a restore or recovery starts a new epoch below a revision that the gateway has both received and served,
//     Feed.Run fails and the gateway exits. It could not keep its reads monotonic otherwise. The same happens if
//     a store's log lacks an entry that the feed has delivered.
//
// # Goroutines
//
// The Consumers are called one at a time, on the goroutine that received the batch (see package bus).
// The methods of Stores run on the caller's goroutine.
package feed
