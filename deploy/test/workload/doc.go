// Package workload puts load on a cluster, and checks that the cluster has kept etcd's guarantees. The robustness
// test and the simulation inject their faults while it runs.
//
// Clients use every endpoint to read, put and delete keys and ranges, both directly and in transactions,
// and to grant and revoke leases. They record the start, the end and the result of each request. Other
// clients watch the keys or keep leases alive. At the end, the records are checked against the cluster's final history:
//
//   - The requests are linearizable: there is an order in which etcd would have returned the same responses
//     and produced the same history, and each request takes effect between its start and its end. Porcupine
//     searches for this order in each group of four keys and one lease (model.go). A write with an unknown
//     outcome takes effect where the history contains it, or not at all.
//   - Revisions are monotonic across the whole store: no request reads or creates a revision that is older
//     than a revision that was observed before the request started.
//   - The history contains each acknowledged write exactly once, at the revision that the client received.
//     It contains no rejected write, and every other write at most once.
//   - Every read, including serializable and historical reads, returned the state at its revision.
//   - Every watcher received the whole history exactly once, in order, in complete revisions, and with
//     correct previous values. No progress notification overtook an event.
//   - Every watch response carried all events up to the revision of its header. As in etcd, a response with 1,000
//     revisions is exempt. One client also starts a short watch after each of its lists.
//   - No lease expired before the TTL that its client received, and no lease remains at the end.
//   - The stores of all members have the same contents.
package workload
