// Package lease implements etcd's Lease service. Grants and revocations go through the log like any write.
// Requests that depend on time go to the primary lessor.
//
// # Requests
//
//   - LeaseGrant and LeaseRevoke are validated and proposed (lease.go).
//   - LeaseKeepAlive checks the quorum and the caller's permissions for each request (keepalive.go). The requests
//     of all clients then share one queue, and go to the primary lessor in batches on one stream (renewer.go).
//   - LeaseTimeToLive reads the lease record linearizably, and gets the remaining time from the primary lessor.
//   - LeaseLeases returns the primary lessor's list, without the leases under which gateways are registered.
//
// # Finding the primary lessor (primary.go)
//
// The gateway fails over as package cluster describes, and prefers the lessor that responded last. An error of one
// lessor sends the request to the next. A lessor that is not primary rejects the request. The gateway keeps trying,
// with pauses, until the request times out, because a lessor is about to claim the role. If no lessor is reachable, the
// request fails at once with Unavailable, so that the client tries another endpoint. Keep-alives of clients other than
// clientv3 wait for the request timeout even then.
//
// # Invariants
//
//  1. The responses on a client stream are in the order of its requests.
//  2. A keep-alive whose result is unknown is sent again. Renewing a lease twice is harmless.
//  3. After a client half-closes its stream, the gateway responds to all pending requests and ends the stream
//     without an error.
//
// # Goroutines
//
// Renewer.Run consumes the queue and starts one receiver for each stream to a lessor. The handler of a client
// stream sends the responses, and starts one receiver unless the stream carries only a single request.
package lease
