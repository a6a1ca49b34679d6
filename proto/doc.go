// Package proto is the root of the module that defines the messages and gRPC services of Quartet's daemons.
//
// Each folder holds one .proto file and the Go code that generate.sh generates from it:
//
//   - logpb: the commands in the Raft log, and log positions
//   - consensuspb: the Consensus and Members services of consensusd
//   - peerpb: Raft messages between members
//   - storepb: the Store service of stored
//   - leasepb: the Lessor service of leased
//   - buspb: the batches of the change feed
//   - gatewaypb: the service that a gateway offers in addition to etcd's API
//   - importpb: the vote between members that start on data directories of etcd
//
// The contracts of the services are in the package comments of services/consensus, services/store,
// services/lease and services/bus. etcd's own types are imported from go.etcd.io/etcd/api/v3.
//
// Some of these messages are stored on disk, and members of different releases exchange them during a
// rolling upgrade. Every change must therefore be backward compatible.
package proto
