// Package etcdimport starts a member on the data directory of an etcd member.
//
// The members of a stopped etcd cluster may have logs of different lengths, and a member cannot tell which
// of its last entries are committed. The members therefore hold one Raft election over their etcd logs:
//
//  1. Each voter converts its database and its whole log into a store. It then serves a ballot with the
//     last entry of its log, and polls the ballots of its peers.
//  2. Once it sees a quorum, a voter casts its only vote for a member whose log is at least as up to
//     date as its own. The vote is on disk before a peer can see it.
//  3. The member with a quorum of votes is the source. Its log contains every committed entry, by the
//     argument that holds for a Raft leader. The others discard their stores.
//  4. The source creates its Raft log with etcd's IDs and membership, and adds these to its ballot as
//     the result. Every other member creates the same log, and its empty store receives a state transfer.
//
// Only one store is kept, because two conversions of the same entries may differ: etcd 3.4 hashes
// a password with a different salt on each member.
//
// A member keeps serving the result, so that a peer can start any time later.
//
// An operator can abandon an import and go back to etcd while one member stays down. That member later returns
// with an outdated result. A peer does not accept a result that lacks an entry that the peer knows to be
// committed. The result also holds the seed ID of the source's store, so the Raft logs of two imports refuse
// each other.
//
// This package only reads etcd's files. Package install decides whether a start imports them, installs the result,
// and later moves the files aside.
package etcdimport
