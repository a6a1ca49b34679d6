// Package overload tests that honest clients cannot exhaust the memory of a server, and that its protection leaves
// ordinary loads alone.
//
// TestOverload runs one table of loads on a member in a memory cgroup of 256 MiB, and on a separate gateway in a cgroup
// of 128 MiB. Both take their budget from the cgroup. Each run has its own cluster, and checks the following:
//
//   - The server keeps running, and the kernel kills nothing in its cgroup.
//   - Each call succeeds, keeps waiting or gets "too many requests". A client that does not read may be disconnected,
//     and a response that exceeds the memory may be refused as too large.
//   - While the cluster has a quorum, other clients can put and get small keys and renew a lease.
//   - After the load, the server accepts a large put and serves a new watch.
//
// TestOrdinaryLoads runs a second table in the same way. There, the server must refuse and disconnect nobody. TestLargeLists
// does the same for lists that take much of the memory, or whose work is much larger than their response.
//
// TestSaturatedGateway limits the CPU instead, and checks the advice to add a gateway.
//
// A subtest is named LOAD/TARGET/SHAPE. Without the group large, each load runs on only one target and in one shape.
// The test needs the permission to create a cgroup. QUARTET_BINARY names a program to use instead of building one.
//
//	QUARTET_TESTS=overload,large go test ./deploy/test/overload -v -timeout 0 -run 'TestOverload/put-1MB/member/grpc'
package overload
