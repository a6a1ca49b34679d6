// Package cluster tracks a cluster from outside consensusd: its members, the addresses of their daemons, the
// leader, and the health of the stores.
//
// A Directory keeps this information current in the background, so reading it needs no network call. It is
// the only load balancer of gatewayd and leased. Sessions, read index requests, reads and keep-alives all
// choose their destination from it.
//
// # Stages
//
//  1. Observe. The Directory opens one status stream to each consensusd: first to the configured seeds, and
//     then to every member that a status lists. It reopens a broken stream with backoff.
//  2. Merge. The statuses are combined into one View, in which the highest term with a leader wins. The Directory follows
//     one history (history.go) and ignores statuses of other histories. If no member of that history is
//     reachable and a later epoch has a leader, the Directory switches to that epoch. If the history is
//     replaced by one that is not a later epoch, or loses an entry on which the daemon depends (rollback.go),
//     Run returns ErrReplaced. The daemons of a member that has just started follow only that member's leader (local.go).
//  3. Check. The Directory receives heartbeats from each member's store. It ejects a store that is silent,
//     unconfirmed, behind the others or not in the leader's lineage, until that store has caught up (stores.go).
//  4. Publish. The new View replaces the previous View, and the channel that Changed returned is closed.
//
// # Failover
//
// All clients of the daemons follow one policy:
//
//   - One order (order.go): the preferred member, the leader, the other voters, the learners. Ejected stores are left out.
//   - One penalty (order.go): a server that fails a request, or is overtaken by a server that was asked later, moves to the
//     end of the order for some seconds. A penalty never delays a request.
//   - One rule (ask.go): when a server has shown no progress for Patience, the next server is asked as well. The first
//     request keeps running and the first answer wins, so work ends even if all servers are slow. An error that describes
//     only one server, such as data that this server has purged, is returned only if no other server answers in time.
//
// Ask applies the rule to a call, and OpenStream to a stream of a store. Clients that keep a stream open for many requests
// use the order directly, and apply the rule only when a request is overdue.
//
// # Invariants
//
//  1. A published View is immutable.
//  2. The pair of epoch and term never decreases from one View to the next.
//  3. The leader of a term is the member that the statuses of that term name. While the leader is
//     reachable, its own status takes precedence for its term. A paused or partitioned leader is dropped as
//     soon as any confirmed member reports the leader of a higher term.
//  4. The member list comes from the most advanced status. Lists of different statuses are never mixed.
//  5. The store of at least one voter is not ejected.
//
// # Goroutines
//
// Each stream has one goroutine. A changed status passes to Run through a channel, because Run starts and
// stops the observers. Heartbeats are frequent, so the goroutine that receives a heartbeat also handles it.
// One mutex protects all state except the published View.
package cluster
