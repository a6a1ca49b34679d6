// Package lease defines the contract of the Lessor service, which leased implements.
//
// The service handles keep-alives and expires leases. Its main guarantee is that a lease does not expire
// before the TTL that was last acknowledged for it has elapsed. leasetest.Run checks an implementation
// against this contract.
//
// The errors named below are in package errs and work with errors.Is. Any call may also fail with
// ErrStopped (the lessor is shutting down), with the code Unavailable (the lessor is unreachable), or
// because the caller's context ended.
//
// # Leases
//
// A lease is a record in the replicated state. The record holds the lease ID, the granted TTL in seconds,
// and the index of the log entry that granted the lease. The index distinguishes two leases that use the
// same ID one after the other.
//
// Gateways grant and revoke leases by proposing LEASE_GRANT and LEASE_REVOKE, without calling this
// service. Stores never look at a clock: a lease and its keys exist until a command removes them. The
// lessor tracks the deadlines in memory, and proposes LEASE_EXPIRE when a deadline has passed.
//
// # The primary lessor
//
// Every member runs a lessor, and one lessor is the primary. In etcd the primary is always the Raft leader.
// Here a lessor becomes primary by committing a claim, which is a LESSOR_CLAIM command. Usually the lessor
// of the leader's member holds the claim.
//
// The log index of the claim is a fencing token. Every expiry and checkpoint command carries the token, and
// every store rejects a command with an outdated token. Two lessors may briefly both believe that they are
// primary, but only one of them can change the state.
//
//  1. A lessor that is not primary fails KeepAlive, TimeToLive and List with ErrNotPrimary. The caller
//     tries another lessor, starting at the leader's member. If there is no primary, a lessor claims the
//     role shortly.
//  2. A new primary does not know the deadlines of its predecessor. It gives each lease its full TTL plus a
//     grace period. If the lease has a checkpoint (a remaining TTL that was written to the log), the lease
//     gets that remaining TTL instead, less the time that is known to have passed since the checkpoint.
//
// # KeepAlive
//
// Each message on the stream renews a batch of leases. The lessor sends one response for each message, in
// order, with one TTL for each lease.
//
//  1. A TTL above 0 means that the lease existed when the message arrived, or later. The lease will not
//     expire for that many seconds from the time of the response.
//  2. A TTL of 0 means that the lease did not exist, or that its expiry or revocation was in flight. The
//     lease was not renewed, but its removal may not be applied yet.
//  3. ErrNotPrimary ends the stream. Messages without a response may or may not have renewed their leases.
//     The caller sends them again to the new primary.
//  4. InvalidArgument means that a message has too many leases. ErrTooManyRequests means that too many
//     messages are waiting.
//
// Each response is based on a linearizable read, so no lessor renews a lease that was revoked before the
// message was sent. While the cluster has no leader, a message waits, and its leases are protected from
// expiry for a few seconds.
//
// A message does not wait for a long command that concerns other leases. During such a command, a lease that
// has a checkpoint gets a TTL below the granted one, and is renewed in full after the command.
//
// # TimeToLive and List
//
// Both calls are linearizable and renew nothing. The remaining time is in milliseconds and never exceeds
// the granted TTL. It is 0 or more while the lease exists, even if its expiry is in flight, and -1 if the
// lease does not exist. List sorts by remaining time and then by ID.
//
// # GetStatus
//
// GetStatus succeeds on every running lessor. It reports whether the lessor is primary, and the newest
// claim and claimant that the lessor has seen in the replicated state. Statuses.Observe sends the same
// report periodically.
package lease
