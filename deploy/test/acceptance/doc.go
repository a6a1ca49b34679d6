// Package acceptance tests the behaviour that a client of etcd may rely on. The same tests run on every
// deployment mode of Quartet and on two versions of etcd, so the expectations are checked against etcd itself.
//
// # Running
//
//	go test ./deploy/test/acceptance
//	go test ./deploy/test/acceptance -targets=split,etcd37 -run TestWatch
//
// By default the suite runs on a compact cluster, and with -short also on a split one.
// Package tier lists the groups of tests that are skipped by default. The flags are:
//
//	-targets    the kinds of cluster to test (or ACCEPTANCE_TARGETS)
//	-engine     the storage engines of Quartet's members, separated by commas (or ACCEPTANCE_ENGINE)
//	-endpoints  a running cluster, such as that of docker-compose.yml; only harmless tests run on it
//
// # What runs where
//
// A test that uses onEach runs on every target and every engine. A test that starts its own servers runs on the
// targets that it names, and under -engine only if it calls dependsOnEngine. It names the target compact if no
// target can change its result, so runs on different targets repeat nothing.
//
// # Writing tests
//
// The tests that use onEach share each target's cluster. Every test therefore uses its own key prefix, and states
// revisions relative to the revision at its start. The tests of one target run sequentially, because they
// count revisions. A test that needs an empty store starts its own cluster.
//
// Most rules are rows of a table, with a gRPC request and the expected response as text. scene.show defines
// that text. The tests use raw gRPC because clientv3 hides status codes, headers and empty fields.
//
// No test sleeps to wait for a condition. To show that a message does not arrive, a test waits for a later
// message on the same ordered stream.
//
// # Differences
//
// differences_test.go lists the known cases in which a target behaves differently, with the reasons.
package acceptance
