// Package follow reads a cluster through the etcd API: a snapshot, and then every later revision.
// The source may be Quartet or etcd 3.4 and later. The package never changes the source's data.
//
// # Guarantees
//
//  1. Stream delivers whole revisions, in order, exactly once and without a gap. If that is impossible,
//     Stream returns an error that wraps ErrCompacted, ErrOtherCluster or ErrOtherHistory.
//  2. A connection delivers nothing until the source has been checked against the position.
//  3. The end of a lease is reported no earlier than the revision that deleted the lease's keys.
//  4. Memory is bounded by readAheadBytes, batchBytes, limits.responseBytes, the largest revision
//     and the number of leases.
//
// # Recognizing a history
//
// clientv3's watcher resumes at a revision number, even on a cluster that was restored from an older
// snapshot and has reused that number. This package therefore uses the Watch RPC directly. Every
// connection is to one endpoint, and checks that
//
//   - the cluster ID is the position's,
//   - the term and the revision of a linearizable read are not below the position's, and
//   - the position's revision made the same changes as before. The watch starts at that revision,
//     and the events are compared with the position's witness (witness.go).
//
// # Fragments
//
// etcd's time to split a response into fragments is quadratic in the number of events in a fragment,
// so a delete of many keys would occupy the source for minutes. A watch therefore asks for fragments
// only after a response has exceeded limits.responseBytes, and only until the watch has caught up.
//
// # Limits
//
// A restored cluster is not recognized if it has the same ID, has reached the same term, and made
// identical changes in the position's revision.
//
// The API has no events for leases. A lease without keys is noticed only if it exists when the leases
// are listed. A lease that is revoked and granted again between two lists keeps its first TTL.
//
// etcd before 3.4.36 and 3.5.18 can omit the deletes of the compact revision from a watch. Stream detects
// that a compaction may have had this effect (session.checkCatchUp), with one exception: the newest
// revision has both puts and deletes, and is compacted while an overflowed watcher lacks only that revision.
package follow
