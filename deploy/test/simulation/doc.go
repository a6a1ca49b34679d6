// Package simulation runs whole clusters under overlapping faults, in simulated time. The daemons, gRPC and clientv3
// are real. They run in one testing/synctest bubble, on a network in memory and on real directories whose unsynced
// changes are recorded.
//
// A seed chooses the settings (settings.go), the workload and the faults. Go's scheduler prevents an exact replay, so a
// failing seed may need several runs to fail again.
//
// A run has several rounds. In each round, two nemeses inject the faults that must do no harm (nemesis.go). At the same
// time an operator changes the membership (operator.go), destroys the data of one member (damage.go) or causes a loss
// of acknowledged writes (disaster.go). These checks apply:
//
//   - At all times, no endpoint serves an empty store, no member is ready without a vote, no leader forgets its term, and
//     no process ends for a reason that the manual does not give (monitor.go, journal.go, process.go).
//   - After the last fault of a round, all members become ready voters of one history within serviceWithin.
//   - The checks of package workload then pass. After a loss of writes, they cover what has happened since.
//
// # Limits
//
// The clock of a bubble stands still while a goroutine waits for a sync.Mutex. A lock that is held during a sync must
// therefore be a filesys.Mutex, and Pebble's own files are never slow. Badger maps its files, so they are never slow,
// full or torn. A member's daemons always stop together, and no process is paused.
package simulation
