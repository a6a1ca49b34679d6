// Package kv implements etcd's KV service. It proposes writes to consensusd and serves reads from the cache or a
// store. Requests and responses pass through as encoded bytes; no handler decodes a store's response.
//
// # Stages of a write (put.go, delete.go, txn.go, compact.go)
//
//  1. Validate what needs no state: required fields, limits and duplicate keys. Then authenticate the caller (caller.go).
//  2. Propose the request's original bytes through the session, which applies them exactly once.
//  3. Write a complete header in front of the outcome's bytes.
//
// # Stages of a read (range.go, stream.go, txn.go)
//
//  1. Validate the request and authenticate the caller. For a serializable read, also check the permission.
//  2. Determine the minimum position. Every read must reach the highest revision that the gateway has returned,
//     and a linearizable read must also reach a read index.
//  3. Read from the cache, or from a store that has reached that position. A store's large result is requested again
//     as a scan, and its chunks are joined without copying. A stream reads the cache one page at a time.
//  4. Write a complete header in front of the result's bytes.
//
// # Invariants
//
//  1. Requests are validated in the same order as in etcd's v3rpc layer, so a request with two faults gets the
//     same error. The store checks everything that depends on state, such as revisions, leases and existing keys.
//  2. A linearizable read is served at or above a read index that was requested after the read arrived.
//  3. The store writes the headers inside a transaction's response. This package writes only the outermost header.
//  4. While a connection has no room for unread responses (flow.Claim), its reads wait, and its writes that return
//     values wait before they are proposed. The response to an applied write is never delayed, and fails only if the
//     process has no memory for it.
//  5. While a request waits for its client or for admission (admit.go), it holds no ticket that other connections need.
package kv
