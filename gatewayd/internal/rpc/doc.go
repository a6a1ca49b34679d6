// Package rpc is the layer that all of a gateway's gRPC services share: interceptors, the wait for a leader,
// back-pressure on writes, response headers, error translation and request metrics.
//
// # Stages of a call
//
//  1. The interceptor (interceptor.go) counts the call and checks it. checkCall rejects a client API version that
//     is not UTF-8, and a require-leader call while no leader is known. It holds clientv3's calls for members, lease lists,
//     locks and elections until there is a leader, and authenticates the caller through Edge.CheckCaller. checkLearner rejects
//     the methods that a learner does not serve; it runs after checkCall for unary calls and before it for streams.
//  2. The service's handler validates the request and calls the backend within the request timeout. Writes go
//     through Proposals and linearizable reads through ReadIndexes. Both wait for a leader, and may refuse
//     clientv3 with ErrCutOff (quorum.go). Proposals also delays puts and transactions while the space quota is nearly used up,
//     and refuses them when it is exceeded (quota.go).
//  3. The handler adds the response header (header.go), either in front of an encoded body or as a field of a typed
//     response. Writing a header raises the Floor: the highest revision and term that the gateway has returned.
//  4. WriteError and ReadError (errors.go) translate backend errors to etcd's errors.
//
// # Invariants
//
//  1. The term in response headers never decreases. Each read carries the Floor's revision to the store or cache,
//     so a read never observes an older state than a response that the gateway returned before the read began.
//  2. The cluster ID never changes. The member ID changes when package identity calls Edge.Bind. A header contains
//     either the old or the new identity.
//  3. A backend error that has an equivalent in etcd reaches the client with etcd's code and text. A write whose
//     result is unknown fails with "etcdserver: request timed out", which clients do not retry. A write that has
//     waited in vain for a leader fails with DeadlineExceeded, which clientv3 retries.
//
// # Goroutines
//
// Edge.Watch follows the directory. It raises the term, counts leader changes, and ends require-leader streams
// after three election timeouts without a leader. Quorum.Run follows the reachability of the voters. Proposals.Run
// reads the gateway's first revision (first.go). Everything else runs on the caller's goroutine.
package rpc
