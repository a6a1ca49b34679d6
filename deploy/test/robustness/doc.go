// Package robustness tests that a cluster keeps etcd's guarantees while processes, the network and disks
// fail, and while operators change the cluster.
//
// Package workload has the clients and the checks. A seed determines the sequence of faults, which faults.go lists.
//
// Some faults have additional checks. A leader with a slow disk must lose its leadership. A process must
// exit if its fsync fails. A full disk must cause writes to be rejected only while it is full. A power cut
// must not cost a store its index. The fault power-cut runs with QUARTET_TESTS=release, or if -faults names it.
//
// The faults wipe and damage destroy files of one member, which must repair itself while the clients of the
// other members get no error. They run with QUARTET_TESTS=release, or if -faults names them. healing_test.go has
// fixed sequences of these faults and of membership changes, under the same load and checks.
//
// Each member, each gateway and NATS runs on its own simulated machine (package machines), which allows
// network and disk faults. Without the permission to create namespaces, the test runs on the loopback
// interface with the remaining faults.
//
// TestFaultsAreFound verifies the checks themselves. It builds the program with the planted bugs of
// package seeded and expects the checks to detect them.
//
//	go test ./deploy/test/robustness -duration 45s                      a short run on a split cluster
//	go test ./deploy/test/robustness -v -timeout 0 -duration 1h -targets compact -seed 7
//	go test ./deploy/test/robustness -v -faults partition,leader        only these faults
//	go test ./deploy/test/robustness -v -engine badger,pebble           the members take turns through these engines
//	go test ./deploy/test/robustness -v -clocks                         also make the wall clocks jump
//	go test ./deploy/test/robustness -v -endpoints host:port,host:port  inject faults manually, until Ctrl-C
package robustness
