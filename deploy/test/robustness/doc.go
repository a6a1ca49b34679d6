// Package robustness tests that a cluster keeps etcd's guarantees while processes, the network and disks
// fail, and while operators change the cluster.
//
// Clients use every endpoint to read, put and delete keys and ranges, both directly and in transactions,
// and to grant and revoke leases. They record the start, the end and the result of each request. Other
// clients watch the keys or keep leases alive. A seed determines the sequence of faults, which faults.go
// lists. At the end, the records are checked against the cluster's final history:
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
//   - No lease expired before the TTL that its client received, and no lease remains at the end.
//   - The stores of all members have the same contents.
//
// Some faults have additional checks. A leader with a slow disk must lose its leadership. A process must
// exit if its fsync fails. A full disk must cause writes to be rejected only while it is full.
//
// The faults wipe and damage destroy files of one member, which must repair itself while the clients of the
// other members get no error. They run with QUARTET_TESTS=long, or if -faults names them. healing_test.go has
// fixed sequences of these faults and of membership changes, under the same load and checks.
//
// Each member, each gateway and NATS runs on its own simulated machine (package machines), which allows
// network and disk faults. Without the permission to create namespaces, the test runs on the loopback
// interface with the remaining faults.
//
// TestFaultsAreFound verifies the checks themselves. It builds the program with the seeded bugs of
// services/planted and expects the checks to detect them.
//
//	go test ./deploy/test/robustness -duration 45s                      a short run on a split cluster
//	go test ./deploy/test/robustness -v -timeout 0 -duration 1h -targets compact -seed 7
//	go test ./deploy/test/robustness -v -faults partition,leader        only these faults
//	go test ./deploy/test/robustness -v -clocks                         also make the wall clocks jump
//	go test ./deploy/test/robustness -v -endpoints host:port,host:port  inject faults manually, until Ctrl-C
package robustness
