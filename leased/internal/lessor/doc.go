// Package lessor tracks every lease. While it is the primary lessor, it renews, checkpoints and expires
// them. It also decides when to claim the primary role.
//
// # Guarantee
//
// A lease does not expire before its acknowledged TTL has elapsed, counted from the acknowledgement. The
// lessor changes the replicated state only by proposing commands. Each expiry and checkpoint carries the
// index of the lessor's claim and the grant index of each lease. Stores reject outdated values, so a
// paused primary can do no harm when it resumes.
//
// # Stages
//
//  1. Feed (machine.go). The local store sends all lease records and then every change, each with its log
//     position. The store reports a position without changes only twice in each ProbeInterval, so the lessor
//     requests each position that it waits for.
//  2. Claim (claim.go). The lessor proposes LESSOR_CLAIM. The index of that entry is its fencing token.
//  3. Promotion (machine.go). When the feed shows this lessor's claim, the lessor sets a deadline for every
//     lease. It does so for startLeasesMax leases in each pass, and serves renewals in between. A lease
//     without a deadline does not expire.
//  4. Renewal (renew.go). The lessor requests a read index, waits until the feed has reached it, clears the
//     checkpoints of the leases, and responds to whole messages in the order of their arrival. A renewal
//     writes to the log only if it must clear a checkpoint. If the store is slow, a look-ahead replaces the wait.
//  5. Expiry (expire.go). The lessor proposes LEASE_EXPIRE for each lease that is due, or LEASE_EXPIRE_V2
//     for many. It forgets the leases when the feed shows their removal.
//
// # Who claims
//
//  1. The lessor of the Raft leader's member claims once in each term.
//  2. A lessor that finds an older claim of its own member claims again.
//  3. Any other lessor claims after the primary has been silent for SilenceMax, plus a delay that depends
//     on the lessor's rank. The primary counts as silent if it does not send its status (probe.go), if it denies
//     being primary under the current claim, or if its feed has not reached the position that the observer's
//     feed had at the previous response. SilenceMax is skipped if the primary refuses connections or has lost its store.
//     A lag of the primary's feed does not count while the observer's own store is in a long command.
//
// A claim names the claim that it replaces. If two claims race, the stores reject the second, and its
// lessor sees the winner in its feed. If the leader's lessor loses the role within a term, rule 1 does not
// apply again in that term. This keeps two lessors that cannot reach each other from taking turns.
//
// A demoted lessor never resumes its old claim. It makes a new claim, so all its earlier proposals precede
// that claim in the log. If a store rejects a claim as stale, the lessor proposes nothing until its feed
// shows the newer claim.
//
// # Checkpoints
//
// A new primary restarts a lease from its checkpoint, or from its full TTL if it has none. The primary
// checkpoints a lease that has not been renewed for half of CheckpointInterval, and then once in each
// interval. Short leases and frequently renewed leases thus cause no writes. Every lessor measures the time
// since it saw each checkpoint, and after quick successive failovers a new primary also checkpoints the
// leases that its predecessors had no time for. Any number of failovers therefore extends a lease by at
// most one interval and one Grace, plus up to a second of rounding for each checkpoint. This holds as long
// as the checkpoints can be written in time (checkpointLeasesMax in each checkpointPause).
//
// After a lessor or its store restarts, the lessor does not know how old each checkpoint is. If it then
// becomes primary, a lease can be extended by up to one interval. To keep repeated restarts from extending
// leases indefinitely, it checkpoints early: after 1/16 of the interval, then after 1/8, and so on. Until
// the first of these checkpoints, its TimeToLive may exceed that of the next primary by up to one interval.
//
// # Long commands
//
// The feed stands still while the store applies a long command, such as a large delete. After lookaheadAfter, the
// lessor asks the store for a preview of the committed entries up to the read index (lookahead.go). The preview lists
// the commands that can grant or revoke a lease or replace the claim:
//
//   - A lease without such a command is renewed as usual.
//   - A lease with a permitted revocation gets TTL 0.
//   - A lease with a checkpoint gets the rest of its last acknowledged TTL. It is renewed when the store has caught up.
//   - A pending claim fails the renewals with ErrNotPrimary.
//   - In the remaining cases the result depends on how the command is applied, so the renewal and all later ones wait.
//
// # Mass expiry
//
// If many leases are due together, the lessor expires them at the lowest steady rate at which none is more
// than lateAim late, but at least at the rate that expireEveryMax sets. It uses small commands, so that
// client writes between them are delayed little. The commands grow if the log is slow.
//
// # Invariants
//
//  1. A primary has a complete feed that shows its own claim.
//  2. A renewal is acknowledged on the basis of a read index that the feed or the look-ahead has reached. It was
//     requested after the renewal arrived, and at most Grace ago. The lessor thus sees every claim that was
//     committed before the renewal arrived. A later claimant restarts the lease with its TTL plus Grace,
//     which covers the age of the read index.
//  3. A lease whose expiry may be in flight is not renewed. The response has TTL 0, even if the expiry is
//     rejected later.
//  4. A lease with a checkpoint is renewed only after the checkpoint has been cleared in the replicated
//     state, because the next primary would count from the checkpoint.
//  5. The lessor's time (machine.now) advances by at most passMax between two passes of the loop. The rest
//     of a longer pause is not counted, so a process that was suspended expires nothing when it resumes.
//  6. A received renewal protects its lease for holdMax, so that leases of live clients do not expire while
//     the cluster has no leader. After an outage of at least outageMin, no lease expires for returnPause,
//     which gives clients time to reconnect. The same holds after requests have waited that long for the store.
//
// # Goroutines
//
// Lessor.Run owns the state machine (machine) and reads the clock once in each pass. One goroutine reads
// the feed, one the statuses of the primary, and one is started for each proposal or read index. They all report
// to Run through its inbox. The machine has no clock, I/O or goroutines. It consumes messages and produces
// effects, so tests can simulate it deterministically.
package lessor
