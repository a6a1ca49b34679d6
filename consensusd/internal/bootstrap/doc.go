// Package bootstrap opens or creates a member's Raft log, and decides whether the member may use it.
//
// # Four ways to start
//
//   - Restart. The log exists. It determines the member's identity and the membership, and the configured
//     initial membership is ignored, as in etcd.
//   - New cluster. There is no log. The cluster ID and the member IDs are derived from the configured peer
//     URLs and the cluster token, so all members compute the same values.
//   - Join. There is no log, and the member was added to a running cluster. Join asks that cluster for the
//     member's identity and the current membership.
//   - Restore. The log is new, but the stores hold restored data. EpochFile gives the log an epoch above 1,
//     so that an empty store does not mistake the log for the complete history. SeedFile
//     identifies the restored data, so that members with different data refuse each other.
//
// # Lost logs
//
// A member that has lost its log has forgotten its votes and the entries that it acknowledged. If it
// took part in Raft again, the cluster could lose committed entries. It must be removed, and a new member
// added. Four checks detect the loss, and each ends the member with errs.ErrLogLost:
//
//  1. MarkerFile is written before the member sends its first Raft message. OpenLog refuses a directory
//     that has this file but no log.
//  2. Every log has a random ID, which the leader records in the membership. Peers reject the handshake of
//     a member that presents a different ID (see packages node and transport).
//  3. If most members, or the only member, lost the whole directory, no peer knows the old ID. The local
//     store then reveals the loss: see Marker.CheckStore.
//  4. If the directory was rolled back, the local store has a receipt for an entry that the log lacks: see
//     Marker.MarkLost.
//
// Package node adds a fifth check: the peers remember which entries the member has acknowledged. MarkerFile keeps the
// finding of any check for later starts. Replace moves a lost log aside, and creates the log of the new member.
//
// A log that the cluster has left behind is intact. Its member saves a Verdict, and does not open that log again.
//
// The package starts no goroutine that outlives a call.
package bootstrap
