// Package identity binds a gateway to a member and registers the gateway in the cluster.
//
// etcd clients expect each endpoint to be a member. A gateway therefore reports the ID and status of one member,
// and prefers that member's store for reads.
//
// # Binding
//
// At startup, Selector selects the configured member, or else the reachable voter with the fewest gateways. If a
// cluster with a leader lacks the configured member for memberPatience, Selector selects another member.
// Binding rebinds a running separate gateway in three cases:
//
//   - The gateway's member is removed.
//   - The configured member is a voter again.
//   - No member is configured, and the gateway's member has at least two gateways more than a reachable
//     voter. Binding checks for this case in each round of package fleet.
//
// A gateway inside a member is bound to no other member. It keeps the ID of a member that is removed, and takes the new
// ID as soon as the member has replaced itself.
//
// # Registration
//
// Registration writes the gateway's name, member and client URLs to the replicated state, under a lease.
// MemberList takes the URLs of the running gateways from these rows. A gateway that stops revokes the lease, and the
// row of a gateway that crashes expires with the lease.
//
// # Goroutines
//
// Only Binding.Run changes the identity. It notifies Registration.Run, which owns the lease and writes a new row.
package identity
