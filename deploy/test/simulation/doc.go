// Package simulation runs whole clusters under overlapping faults, in simulated time. The daemons, gRPC and clientv3
// are real. They run in one testing/synctest bubble, on a network in memory and on real directories whose unsynced
// changes are recorded. A member is either one process, or has a machine for each daemon (member.go, split.go).
//
// A seed chooses the settings (settings.go), the workload and the faults. Go's scheduler prevents an exact replay, so a
// failing seed may need several runs to fail again. The fixed seeds omit everything that depends on settings.Extended.
// The settings also lower limits of the daemons that have no flag (bounds_test.go).
//
// A run has several rounds. In each round, up to three nemeses inject the faults that must do no harm (nemesis.go,
// pause.go, hang.go), at random times or during short steps of the daemons (moments.go). At the same time an operator
// changes the members and gateways (operator.go), destroys the data of one member (damage.go), disables a minority
// (outage.go), makes a mistake (mistakes.go, restart.go) or causes a loss of acknowledged writes (rollback.go,
// disaster.go, restore.go). These checks apply:
//
//   - No endpoint serves an empty store or an earlier revision, or lacks a write that was acknowledged after a loss (canary.go).
//   - No compact member is ready without a vote or a store (monitor.go).
//   - With auth, no endpoint serves a client without a token, with one of a former cluster or of a replaced key (auth.go),
//     or with a revoked one (password.go). No watcher of a deleted user receives a later write (revocation.go).
//   - A separate gateway has the limit of compact members (monitor.go).
//   - No leader forgets its term, and no store's hash differs from that of the majority (records.go).
//   - No member reports a conflict of logs, unless writes were lost (records.go).
//   - A process ends when it is asked to (machine.go). Every other exit and every repair has a cause that explains it (harm.go).
//   - While a minority stays disabled, the other members serve and finish their repairs (outage.go).
//   - After the last fault of a round, all members become ready voters of one history within serviceWithin.
//   - A read succeeds although every store is slow (slow.go).
//   - /health and the status are then green. Under further, lasting faults they agree with a probing client, and /livez
//     fails only at a process with a fault of its own (signals.go).
//   - The checks of package workload then pass. Before a loss of writes, those apply that need no cluster.
//
// After the last round, the members are separated, and no lessor may renew a lease (lessor.go). A gateway stops while it
// has a quiet watcher and a watcher that is behind (handover.go). Then some clients stop reading their responses. Every
// request of the others must complete (frozen.go).
//
// # Limits
//
// The clock of a bubble stands still while a goroutine waits for a sync.Mutex. A lock that is held during a sync must
// therefore be a filesys.Mutex, or mayTakeTime must exempt that sync. Badger maps its files, so they are never slow,
// full or torn. A sync of one directory covers all directories, as on ext4. The goroutines of a paused process keep
// running. Calls within one process never hang. In a rollback of several members, a member's log and store return to the
// same moment. Only the disk of a Raft log has a size. --wal-dir shares the faults and the power cuts of its member's
// volume, and is never mounted late or removed from a running member.
package simulation
